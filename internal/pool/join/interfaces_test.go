package join

import (
	"go/ast"
	"go/build"
	"go/parser"
	"go/token"
	"path/filepath"
	"reflect"
	"slices"
	"testing"
)

// omitted are the interfaces of database/sql/driver that the virtual pool does not need, with the reasons.
var omitted = map[string]string{
	"ColumnConverter": "CheckNamedValue leaves all conversions to the real driver",
	"DriverContext":   "the virtual pool is opened with a connector",
	"Execer":          "ExecerContext replaces it",
	"Queryer":         "QueryerContext replaces it",
	"Result":          "the real result is passed on",
	"ValueConverter":  "no part of a connection",
	"Valuer":          "the user's arguments implement it",
}

// A new Go version may add an optional interface, whose feature would then work on the pool but not on Inbox.DB.
func TestEachInterfaceOfADriverIsImplementedOrOmittedOnPurpose(t *testing.T) {
	t.Parallel()

	interfaces := readDriverInterfaces(t)
	if len(interfaces["Pinger"]) != 1 {
		t.Fatalf("cannot read the interfaces: %v", interfaces)
	}

	for name, methods := range interfaces {
		hasAll := func(part any) bool {
			return !slices.ContainsFunc(methods, func(m string) bool { return !reflect.ValueOf(part).MethodByName(m).IsValid() })
		}

		if omitted[name] == "" && !slices.ContainsFunc([]any{&Driver{}, &conn{}, &stmt{}, &tx{}, &rows{}}, hasAll) {
			t.Errorf("driver.%s is neither implemented nor listed as omitted", name)
		}
	}
}

// readDriverInterfaces returns the own methods of each exported interface, from the source of the running Go version.
func readDriverInterfaces(t *testing.T) map[string][]string {
	pkg, err := build.Import("database/sql/driver", "", 0)
	if err != nil {
		t.Fatal(err)
	}

	interfaces := make(map[string][]string)

	for _, name := range pkg.GoFiles {
		file, err := parser.ParseFile(token.NewFileSet(), filepath.Join(pkg.Dir, name), nil, 0)
		if err != nil {
			t.Fatal(err)
		}

		for node := range ast.Preorder(file) {
			if spec, ok := node.(*ast.TypeSpec); ok && spec.Name.IsExported() {
				interfaces[spec.Name.Name] = methodsOf(spec.Type)
			}
		}
	}

	return interfaces
}

func methodsOf(expr ast.Expr) (names []string) {
	if declared, ok := expr.(*ast.InterfaceType); ok {
		for _, method := range declared.Methods.List {
			for _, name := range method.Names {
				names = append(names, name.Name)
			}
		}
	}

	return names
}
