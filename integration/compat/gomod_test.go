package main

import (
	"go/version"
	"strings"
	"testing"
)

// The go command raises the go line of every program that imports the client to this module's.
func TestGoLineIsTheLowestThatTheDependenciesAllow(t *testing.T) {
	t.Parallel()
	out, err := output(t.Context(), "../..", "go", "list", "-deps", "-test", "-f", "{{with .Module}}{{.Main}} go{{.GoVersion}}{{end}}", "./...")
	must(t, err)
	var declared, needed string
	for _, line := range lines(out) {
		if isMain, goLine, _ := strings.Cut(line, " "); isMain == "true" {
			declared = goLine
		} else if version.Compare(goLine, needed) > 0 {
			needed = goLine
		}
	}
	if declared != needed {
		t.Errorf("go.mod requires %s, and the dependencies only %s: to build with a later version, raise the toolchain line", declared, needed)
	}
}
