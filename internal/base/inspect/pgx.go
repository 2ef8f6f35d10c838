package inspect

import "reflect"

// IsPgxScanner reports whether v is the adapter that pgx's pgtype.Map.SQLScanner returns.
func IsPgxScanner(v any) bool {
	t := reflect.TypeOf(v)

	return t != nil && t.Kind() == reflect.Pointer && t.Elem().Name() == "sqlScannerWrapper"
}

// InPgxScanner returns the type map and the destination inside that adapter. For any other value, both are zero.
func InPgxScanner[Map any](v any) (types Map, dest any) {
	if !IsPgxScanner(v) {
		return types, nil
	}

	adapter := reflect.ValueOf(v)

	return valueOf[Map](rawField(adapter, "m")), valueOf[any](rawField(adapter, "v"))
}
