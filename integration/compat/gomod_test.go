package main

import (
	"go/version"
	"strings"
	"testing"
)

// The go command raises the go line of every program that imports the client to this module's.
func TestGoLineRequiresNoPatchReleaseThatTheDependenciesDoNot(t *testing.T) {
	t.Parallel()
	out, err := output(t.Context(), "../..", "go", "mod", "graph")
	must(t, err)
	var declared, needed string
	for _, line := range lines(out) {
		switch module, number, isGoLine := strings.Cut(line, " go@"); {
		case isGoLine && !strings.Contains(module, "@"): // Only the main module has no version.
			declared = "go" + number
		case isGoLine && version.Compare("go"+number, needed) > 0:
			needed = "go" + number
		}
	}
	if needed == "" || declared != needed && declared != version.Lang(declared)+".0" {
		t.Errorf("go.mod requires %s, and the dependencies only %s: for a patch release, raise the toolchain line", declared, needed)
	}
}
