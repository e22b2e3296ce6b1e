package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"
)

// An item is one part of an interface, with the name by which a changelog would refer to it.
type item struct{ text, name string }

type lister func(context.Context, *tree) ([]item, error)

// listSurface is a surface that can be written as a list. Each item that a release has promised must still be among the current ones.
func listSurface(name, file string, promised, current lister) surface {
	record := func(ctx context.Context, t *tree, baseline string) error {
		items, err := promised(ctx, t)
		if err != nil {
			return err
		}
		if len(items) == 0 {
			return errors.New("found nothing to record")
		}
		var rows []string
		for _, i := range items {
			rows = append(rows, i.text+"\t"+i.name+"\n")
		}
		slices.Sort(rows)
		return os.WriteFile(baseline, []byte(strings.Join(slices.Compact(rows), "")), 0o644)
	}
	compare := func(ctx context.Context, t *tree, baseline string) (gone []change, err error) {
		released, err := os.ReadFile(baseline)
		if err != nil {
			return nil, err
		}
		if len(released) == 0 {
			return nil, fmt.Errorf("%s is empty: restore it, or run make compat-baselines", baseline)
		}
		items, err := current(ctx, t)
		if err != nil {
			return nil, err
		}
		exists := map[string]bool{}
		for _, i := range items {
			exists[i.text] = true
		}
		for _, row := range lines(released) {
			if text, name, _ := strings.Cut(row, "\t"); !exists[text] {
				gone = append(gone, change{text + ": removed or changed", name})
			}
		}
		return gone, nil
	}
	return surface{name, file, record, compare}
}
