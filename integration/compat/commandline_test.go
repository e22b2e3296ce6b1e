package main

import (
	"slices"
	"testing"
)

func TestTheHelpPagesListCommandsFlagsAndVariables(t *testing.T) {
	pages := []string{
		"COMMANDS:\n Get started:\n   serve  Run a\n          node\n   help, h  Show help\n",
		"DESCRIPTION:\n   --retired  is gone\nCOMMON OPTIONS:\n   --force\n   --join ADDRESS, -j ADDRESS\n      Not with\n" +
			"      --peers (repeatable) [$A]\n",
	}
	want := []item{
		{"carillon", "carillon"}, {"carillon serve", "serve"}, {"carillon serve --force", "--force"},
		{"carillon serve --join VALUE", "--join"}, {"carillon serve --join VALUE (repeatable)", "--join"},
		{"carillon serve --join VALUE from $A", "A"},
		{"carillon serve -j VALUE", "-j"}, {"carillon serve -j VALUE (repeatable)", "-j"}, {"carillon serve -j VALUE from $A", "A"},
	}
	got, err := walkHelp(nil, func(command []string) ([]byte, error) { return []byte(pages[len(command)]), nil })
	if err != nil || !slices.Equal(got, want) {
		t.Errorf("got %q, %v; want %q", got, err, want)
	}
}
