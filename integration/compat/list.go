package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"
)

// listSurface is a surface that can be written as a list of lines. Lines may be added, but none may disappear.
func listSurface(name, file string, list func(context.Context, *tree) ([]string, error)) surface {
	record := func(ctx context.Context, t *tree, baseline string) error {
		items, err := list(ctx, t)
		if err != nil {
			return err
		}
		if len(items) == 0 {
			return errors.New("found nothing to record")
		}
		slices.Sort(items)
		return os.WriteFile(baseline, []byte(strings.Join(slices.Compact(items), "\n")+"\n"), 0o644)
	}
	compare := func(ctx context.Context, t *tree, baseline string) ([]string, error) {
		text, err := os.ReadFile(baseline)
		if err != nil {
			return nil, err
		}
		released := lines(text)
		if len(released) == 0 {
			return nil, fmt.Errorf("%s is empty: restore it, or run make compat-baselines", baseline)
		}
		current, err := t.cached(name, func() ([]string, error) { return list(ctx, t) })
		if err != nil {
			return nil, err
		}
		var gone []string
		for _, item := range released {
			if !slices.Contains(current, item) {
				gone = append(gone, item+": removed or changed")
			}
		}
		return gone, nil
	}
	return surface{name, file, record, compare}
}
