package queues

import (
	"slices"
	"testing"

	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
	"github.com/carillon-scheduler/carillon/rpc/internal/validate"
)

func TestSharesAreBounded(t *testing.T) {
	ten := func(w uint32) []uint32 { return slices.Repeat([]uint32{w}, 10) }
	for _, c := range []struct {
		name  string
		in    *carillonv1.PriorityShares
		field string
	}{
		{"none", nil, ""},
		{"default", &carillonv1.PriorityShares{}, ""},
		{"least", &carillonv1.PriorityShares{Weights: ten(1)}, ""},
		{"most", &carillonv1.PriorityShares{Weights: ten(1000)}, ""},
		{"too little", &carillonv1.PriorityShares{Weights: ten(0)}, "f.weights"},
		{"too much", &carillonv1.PriorityShares{Weights: ten(1001)}, "f.weights"},
		{"nine", &carillonv1.PriorityShares{Weights: ten(1)[:9]}, "f.weights"},
		{"eleven", &carillonv1.PriorityShares{Weights: append(ten(1), 1)}, "f.weights"},
		{"strict", &carillonv1.PriorityShares{Strict: true}, ""},
		{"strict with weights", &carillonv1.PriorityShares{Strict: true, Weights: ten(1)}, "f.weights"},
		{"floor", &carillonv1.PriorityShares{Strict: true, FloorPercent: 10}, ""},
		{"floor too high", &carillonv1.PriorityShares{Strict: true, FloorPercent: 11}, "f.floor_percent"},
		{"floor without strict", &carillonv1.PriorityShares{FloorPercent: 1}, "f.floor_percent"},
	} {
		var v validate.Violations
		got := parseShares(&v, "f", c.in)
		switch {
		case c.field == "" && len(v.List) > 0 || c.field != "" && (len(v.List) != 1 || v.List[0].Field != c.field):
			t.Errorf("%s: %v", c.name, v.List)
		case c.name == "strict" && got.FloorPercent != 1:
			t.Errorf("the floor of strict is %d", got.FloorPercent)
		}
	}
}
