package node

import (
	"fmt"
	"slices"
	"testing"

	"github.com/carillon-scheduler/carillon/internal/testutil/testtier"
)

func TestTheStatusSaysWhatTheClusterWouldSurviveNow(t *testing.T) {
	testtier.Slow(t)
	configs := splitConfigs(t, 3)
	for i := range configs {
		configs[i].Locality = fmt.Sprint("zone=z", i)
	}
	nodes := startSplitNodes(t, configs...)
	awaitSurvived := func(want ...any) {
		t.Helper()
		awaitNoError(t, func() error {
			all := nodes[0].must("GET", "/v1/cluster", nil)["survival"].([]any)
			var got []any
			for _, one := range all {
				if s := one.(map[string]any); s["survives"] == true {
					got = append(got, s["scope"])
				}
			}
			if !slices.Equal(got, want) {
				return fmt.Errorf("got %v, want it to survive %v", all, want)
			}
			return nil
		})
	}
	awaitSurvived("FAILURE_SCOPE_NODE", "FAILURE_SCOPE_ZONE")
	nodes[2].stop()
	awaitSurvived()
}
