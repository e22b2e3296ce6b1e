package fsm

import (
	"go/build"
	"reflect"
	"slices"
	"strings"
	"testing"
)

// Code that runs on snapshots, outside Apply, must not depend on the parts of a machine.
func TestReadersDoNotImportThePartsThatApplyCommands(t *testing.T) {
	readOnly := strings.Fields("query partition check settings search filters spec series result rows keys bound")
	for i, name := range readOnly {
		pkg, err := build.ImportDir(name, 0)
		if err != nil {
			t.Fatal(err)
		}
		for _, imported := range pkg.Imports {
			_, other, ok := strings.Cut(imported, "/fsm/")
			isShared := name == "query" && (other == "journals" || other == "permits") // query calls only their functions that read
			if ok && !isShared && !slices.Contains(readOnly[i:], other) {
				t.Errorf("%s imports %s", name, other)
			}
		}
	}
}

// The compiler does not notice a field that newMachine omits, or sets to a part that it creates later.
func TestOpenConnectsEveryPart(t *testing.T) {
	var visit func(part reflect.Value)
	visit = func(part reflect.Value) {
		for field, value := range part.Fields() {
			isPart := value.Kind() == reflect.Pointer && strings.Contains(field.Type.Elem().PkgPath(), "/fsm/")
			if !isPart || !field.IsExported() && part.Type() != reflect.TypeFor[Machine]() {
				continue
			}
			if value.IsNil() {
				t.Fatalf("%s.%s is nil", part.Type(), field.Name)
			}
			visit(value.Elem())
		}
	}
	visit(reflect.ValueOf(Open(1, newMemState())).Elem())
}
