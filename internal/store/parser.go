package store

// ParsingEngine is an engine whose driver may scan into types that database/sql does not know, such as slices.
type ParsingEngine interface {
	// NewParser returns a parser for one result set, or nil. The caller holds the connection's lock, also while it
	// uses the parser.
	NewParser(driverConn any, columns int) Parser
}

// Parser converts values that the driver has passed on as the server has sent them.
type Parser interface {
	// Parse fills dest from a column of that database type name, and reports false if it cannot try.
	Parse(index int, typeName string, raw []byte, dest any) (tried bool, err error)
}
