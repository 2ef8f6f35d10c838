package store

import "fmt"

// FindCode returns the first database error code other than 0 in an error's tree. codeOf reads the code of a single
// error, and returns 0 if that error has none.
func FindCode(err error, codeOf func(error) uint64) uint64 {
	if code := codeOf(err); code != 0 {
		return code
	}

	switch err := err.(type) { //nolint:errorlint // errors.As would need the driver's type
	case interface{ Unwrap() error }:
		return FindCode(err.Unwrap(), codeOf)
	case interface{ Unwrap() []error }:
		for _, err := range err.Unwrap() {
			if code := FindCode(err, codeOf); code != 0 {
				return code
			}
		}
	}

	return 0
}

// checkErrorCode warns once if the code of a server's error cannot be read. The driver's error type is not known until
// an error occurs, so this check cannot be part of detectDriver.
func (db *DB) checkErrorCode(err error) {
	// FindCode serves only to visit each error in the tree: the function always returns 0, so the search goes on.
	FindCode(err, func(err error) uint64 {
		if !db.Engine.LacksCode(err) {
			return 0
		}

		warned := db.lacksCodes.Swap(true)
		if !warned {
			db.warnOfDriverVersion(fmt.Sprintf("errors of type %T have no code that the inbox can read, "+
				"so duplicates, conflicts and outages are taken for ordinary failures", err))
		}

		return 0
	})
}
