package queues

import (
	"testing"

	"github.com/carillon-scheduler/carillon/rpc/internal/validate"
)

func TestATenantsWeightIsBounded(t *testing.T) {
	var v validate.Violations
	parseWeight(&v, "w", 1000)
	if len(v.List) > 0 {
		t.Errorf("%v", v.List)
	}
	if parseWeight(&v, "w", 1001); len(v.List) != 1 {
		t.Errorf("a weight of 1001: %v", v.List)
	}
}
