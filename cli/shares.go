package cli

import (
	"fmt"
	"strconv"
	"strings"

	"github.com/urfave/cli/v2"

	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// sharesFlags returns the flags that divide a queue's workers among priorities.
func sharesFlags() []cli.Flag {
	return []cli.Flag{
		&cli.StringFlag{Name: "weights", Usage: "Ten comma-separated `WEIGHTS` that divide the workers among priorities 0 to 9"},
		&cli.BoolFlag{Name: "strict", Usage: "Use strict priority instead of weights: the highest priority runs first"},
		&cli.Int64Flag{Name: "floor", Usage: "With --strict, the `PERCENT` of starts guaranteed to each lower priority, from 1 to 10", DefaultText: "1"},
	}
}

func weightFlag() cli.Flag {
	return &cli.Int64Flag{Name: "weight", Usage: "The tenant's `WEIGHT` when it shares workers with other tenants", DefaultText: "unchanged, initially 1"}
}

// readShares builds the priority shares from the flags, or returns nil if none is set.
func readShares(c *cli.Context) (*carillonv1.PriorityShares, error) {
	if !c.IsSet("weights") && !c.IsSet("strict") && !c.IsSet("floor") {
		return nil, nil
	}
	floor, err := numberFlag(c, "floor")
	if err != nil {
		return nil, err
	}
	s := &carillonv1.PriorityShares{Strict: c.Bool("strict"), FloorPercent: floor}
	if !c.IsSet("weights") {
		return s, nil
	}
	for _, text := range strings.Split(c.String("weights"), ",") {
		w, err := strconv.ParseUint(strings.TrimSpace(text), 10, 32)
		if err != nil {
			return nil, usage(c, "--weights: %q is not a number; give ten comma-separated weights, for priorities 0 to 9", text)
		}
		s.Weights = append(s.Weights, uint32(w))
	}
	return s, nil
}

func sharesText(s *carillonv1.PriorityShares) string {
	switch {
	case s == nil:
		return "default weights"
	case s.GetStrict():
		return fmt.Sprintf("strict, %d%% for each lower priority", s.GetFloorPercent())
	}
	return "weights " + strings.Trim(strings.Join(strings.Fields(fmt.Sprint(s.GetWeights())), ","), "[]")
}
