package main

import (
	"slices"
	"testing"
)

func TestWrappedAndUnwrappedHelpListTheSameItems(t *testing.T) {
	want := []string{
		"carillon", "carillon serve", "carillon serve --join VALUE", "carillon serve --join VALUE (repeatable)",
		"carillon serve --join VALUE from $A", "carillon serve --join VALUE from $B",
	}
	for _, pages := range [][]string{
		{"COMMANDS:\n   serve  Run a node\n", "OPTIONS:\n   cluster:\n\n   --join ADDRESS [ --join ADDRESS ]  Not with --peers [$A, $B]\n"},
		{
			"COMMANDS:\n Get started:\n   serve  Run a\n          node\n",
			"COMMON OPTIONS:\n   --join ADDRESS\n      Not with\n      --peers (repeatable) [$A,\n      $B]\n",
		},
	} {
		got, err := walkHelp(nil, func(command []string) ([]byte, error) { return []byte(pages[len(command)]), nil })
		if err != nil || !slices.Equal(got, want) {
			t.Errorf("%q lists %q, %v; want %q", pages, got, err, want)
		}
	}
}
