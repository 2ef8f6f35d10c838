// Package inspect reads the settings that Watermill's router and clients keep in unexported fields, because they have
// no API for them. It writes none of these fields. It also recognises Watermill's middlewares by their names.
//
// Every answer is a fact or "no": a field that another version lacks, or a wrapper with several clients, yields
// nothing. tests/watermill/start fails if a supported version has renamed a field.
package inspect

import (
	"reflect"
	"runtime"
)

// FunctionName returns the name of a function. All method values of one method have the same name, whatever their
// receivers.
func FunctionName[F any](function F) string { return functionName(reflect.ValueOf(function)) }

func functionName(function reflect.Value) string {
	if function.Kind() != reflect.Func || function.IsNil() {
		return ""
	}

	return runtime.FuncForPC(function.Pointer()).Name()
}

// field follows the named fields, and the pointers and interfaces on the way and at the end. The result is invalid if
// a field is missing or nil.
func field(v reflect.Value, names ...string) reflect.Value {
	for _, name := range names {
		v = rawField(v, name)
	}

	for v.Kind() == reflect.Pointer || v.Kind() == reflect.Interface {
		v = v.Elem()
	}

	return v
}

// rawField returns a field of the struct to which v leads, even if the field is a pointer or an interface. The result
// is invalid if the field is missing.
func rawField(v reflect.Value, name string) reflect.Value {
	v = field(v)
	if v.Kind() != reflect.Struct {
		return reflect.Value{}
	}

	declared, found := v.Type().FieldByName(name)
	if !found {
		return reflect.Value{}
	}

	v, _ = v.FieldByIndexErr(declared.Index) // the error means that an embedded pointer is nil

	return v
}

// exported lifts the restrictions of an unexported field, whose value reflection would neither return nor call. The
// result is invalid unless a pointer has led to the field.
func exported(v reflect.Value) reflect.Value {
	if !v.CanAddr() {
		return reflect.Value{}
	}

	return reflect.NewAt(v.Type(), v.Addr().UnsafePointer()).Elem()
}

// valueOf returns the value of an unexported field, or the zero value if the field is missing or has another type.
func valueOf[T any](v reflect.Value) (value T) {
	if v = exported(v); v.IsValid() {
		value, _ = reflect.TypeAssert[T](v)
	}

	return value
}
