package fsm

import (
	"go/build"
	"path"
	"slices"
	"strings"
	"testing"
)

// Code that runs on snapshots, outside Apply, must not depend on the parts of a machine.
func TestReadersDoNotImportThePartsThatApplyCommands(t *testing.T) {
	readOnly := strings.Fields("query diagnose check partition settings search spec series filters retry result rows keys bound")
	for i, name := range readOnly {
		pkg, err := build.ImportDir(path.Join("internal", name), 0)
		if err != nil {
			t.Fatal(err)
		}
		for _, imported := range pkg.Imports {
			if _, other, ok := strings.Cut(imported, "/fsm/internal/"); ok && !slices.Contains(readOnly[i:], other) {
				t.Errorf("%s imports %s", name, other)
			}
		}
	}
}
