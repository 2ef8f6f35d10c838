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

// NewParser returns nil unless the driver is pgx v5, whose type map the parser uses by reflection:
//
//	types := driverConn.Conn().TypeMap()
//	found, _ := types.TypeForName(name)
//	return types.PlanScan(found.OID, format, dest).Scan(raw, dest)
func (Engine) NewParser(driverConn any, columns int) store.Parser {
	conn := reflect.ValueOf(driverConn)

	methods := byType(&typeMethods, conn.Type(), findTypeMethods)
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

// oidOf returns the OID of the type that database/sql names, or 0 if several types have that name. The name lacks its
// schema and its case.
func (p *parser) oidOf(typeName string) uint32 {
	if oid, err := strconv.ParseUint(typeName, 10, 32); err == nil { // pgx names an unknown type by its number
		return uint32(oid)
	}

	found := p.builtInOID(typeName)

	for oid, registered := range p.types.Elem().FieldByIndex(p.methods.registered).Seq2() {
		if !strings.EqualFold(registered.Elem().FieldByName("Name").String(), typeName) {
			continue
		}

		if found != 0 && found != uint32(oid.Uint()) {
			return 0
		}

		found = uint32(oid.Uint())
	}

	return found
}

// builtInOID asks an empty type map, which knows only PostgreSQL's own types. It returns 0 for any other name.
func (p *parser) builtInOID(typeName string) (oid uint32) {
	if known, ok := builtInOIDs.Load(typeName); ok {
		return known.(uint32)
	}

	args := []reflect.Value{reflect.New(p.types.Type().Elem()), reflect.ValueOf(strings.ToLower(typeName))}
	if found := p.methods.typeForName.Call(args)[0]; !found.IsNil() {
		oid = uint32(found.Elem().FieldByName("OID").Uint())
	}

	builtInOIDs.Store(typeName, oid)

	return oid
}

// builtInOIDs has the results of builtInOID, which are the same for all connections.
var builtInOIDs sync.Map

// pgxTypeMethods has the methods that the parser calls, as functions of their receivers.
type pgxTypeMethods struct {
	conn, typeMap, typeForName, planScan reflect.Value

	registered []int // the index of the type map's private field with the program's own types
}

// findTypeMethods returns nil if a method or the field is missing.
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
	registered, hasField := types.Type.Out(0).Elem().FieldByName("oidToType")

	if !hasTypes || !hasPlans || !hasField || registered.Type.String() != "map[uint32]*pgtype.Type" {
		return nil
	}

	return &pgxTypeMethods{conn.Func, types.Func, typeForName.Func, planScan.Func, registered.Index}
}
