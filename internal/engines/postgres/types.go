package postgres

import (
	"reflect"
	"strconv"
	"strings"
	"sync"

	"github.com/watermill-inbox/inbox/internal/base/inspect"
	"github.com/watermill-inbox/inbox/internal/store"
)

var _ store.ParsingEngine = Engine{}

// NewParser returns nil unless the driver is pgx v5, whose public API the parser calls by reflection:
//
//	types := driverConn.Conn().TypeMap()
//	found, _ := types.TypeForName(name)
//	return types.PlanScan(found.OID, format, dest).Scan(raw, dest)
func (Engine) NewParser(driverConn any, columns int) store.Parser {
	conn := reflect.ValueOf(driverConn)

	known, ok := typeMethods.Load(conn.Type())
	if !ok {
		known = findTypeMethods(conn.Type())
		typeMethods.Store(conn.Type(), known)
	}

	methods := known.(*pgxTypeMethods)
	if methods == nil {
		return nil
	}

	types := methods.typeMap.Call(methods.conn.Call([]reflect.Value{conn}))[0]

	return &parser{methods: methods, types: types, columns: make([]column, columns)}
}

type parser struct {
	methods *pgxTypeMethods
	types   reflect.Value // the connection's typeMap
	columns []column
}

type column struct {
	oid  uint32
	dest reflect.Type // of the previous row
	plan scanPlan     // for dest; nil until a second row needs it, because a call by reflection is slow
}

type typeMap interface {
	Scan(oid uint32, format int16, raw []byte, dest any) error
}

type scanPlan interface {
	Scan(raw []byte, dest any) error
}

func (p *parser) Parse(index int, typeName string, raw []byte, dest any) (tried bool, err error) {
	c := &p.columns[index]
	if c.oid == 0 {
		c.oid = p.oidOf(typeName)
	}

	var format int16 // text
	if typeName == "BYTEA" {
		format = 1
	}

	types, adapted := inspect.InPgxScanner[typeMap](dest)

	switch {
	case c.oid == 0:
		return false, nil
	case types != nil: // pgx replaces its own adapter with the adapter's destination
		return true, types.Scan(c.oid, format, raw, adapted)
	case c.dest != reflect.TypeOf(dest):
		c.dest, c.plan = reflect.TypeOf(dest), nil

		return true, p.types.Interface().(typeMap).Scan(c.oid, format, raw, dest)
	case c.plan == nil:
		args := []reflect.Value{p.types, reflect.ValueOf(c.oid), reflect.ValueOf(format), reflect.ValueOf(dest)}
		c.plan = p.methods.planScan.Call(args)[0].Interface().(scanPlan)
	}

	return true, c.plan.Scan(raw, dest)
}

// oidOf returns 0 for a registered type whose name has capitals, which database/sql's name hides.
func (p *parser) oidOf(typeName string) uint32 {
	if oid, ok := builtInOIDs.Load(typeName); ok {
		return oid.(uint32)
	}

	if oid, err := strconv.ParseUint(typeName, 10, 32); err == nil { // pgx names an unknown type by its number
		return uint32(oid)
	}

	found := p.methods.typeForName.Call([]reflect.Value{p.types, reflect.ValueOf(strings.ToLower(typeName))})[0]
	if found.IsNil() {
		return 0
	}

	oid := uint32(found.Elem().FieldByName("OID").Uint())
	if oid < firstUsersOID {
		builtInOIDs.Store(typeName, oid)
	}

	return oid
}

// The numbers below firstUsersOID are the same in every database, so builtInOIDs has them by name for all connections.
const firstUsersOID = 10000

var builtInOIDs sync.Map

// typeMethods has the result of findTypeMethods by type, because finding a method by name is slow.
var typeMethods sync.Map

// pgxTypeMethods has the methods that the parser calls, as functions of their receivers.
type pgxTypeMethods struct{ conn, typeMap, typeForName, planScan reflect.Value }

// findTypeMethods returns nil if a method is missing.
func findTypeMethods(driverConn reflect.Type) *pgxTypeMethods {
	conn, _ := driverConn.MethodByName("Conn")
	if !isGetter(conn) {
		return nil
	}

	types, _ := conn.Type.Out(0).MethodByName("TypeMap")
	if !isGetter(types) || !types.Type.Out(0).Implements(reflect.TypeFor[typeMap]()) {
		return nil
	}

	typeForName, hasTypes := types.Type.Out(0).MethodByName("TypeForName")
	planScan, hasPlans := types.Type.Out(0).MethodByName("PlanScan")

	if !hasTypes || !hasPlans {
		return nil
	}

	return &pgxTypeMethods{conn: conn.Func, typeMap: types.Func, typeForName: typeForName.Func, planScan: planScan.Func}
}
