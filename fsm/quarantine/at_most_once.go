package quarantine

import (
	"github.com/carillon-scheduler/carillon/fsm/bound"
	"github.com/carillon-scheduler/carillon/fsm/keys"
	"github.com/carillon-scheduler/carillon/fsm/rows"
	"github.com/carillon-scheduler/carillon/fsm/search"
	"github.com/carillon-scheduler/carillon/fsm/spec"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// The old cluster may have started whatever was due. So a release that runs the work treats at-most-once jobs, and workflows with such
// a step, as a release into dead letters does.

// isAtMostOnce reports whether a row for which mayHaveRun is true holds at-most-once work.
func isAtMostOnce(r rows.Reader, key, value []byte) bool {
	switch key[0] {
	case keys.KindTask:
		t := &storagev1.Task{}
		rows.MustDecode(key, value, t.UnmarshalVT)
		return t.Backfill != nil && spec.UsesAtMostOnce(rows.ReadJob(r, t.Filter.GetTenant(), t.Filter.GetJobId()).GetTemplate())
	case keys.KindJob:
		_, j := rows.PeekJob(key, value)
		return spec.UsesAtMostOnce(rows.WholeJob(r, key, j).Template)
	case keys.KindRetrying:
		e, _ := search.ReadLive(r, key)
		return spec.UsesAtMostOnce(e.GetTemplate())
	default:
		return spec.UsesAtMostOnce(rows.DecodeExecution(key, value).Template)
	}
}

// checkCost returns what the lookups of isAtMostOnce count as. See skipCost.
func checkCost(key []byte) int {
	switch key[0] {
	case keys.KindTask, keys.KindJob, keys.KindRetrying:
		return 2 * bound.MaxFindRows / bound.MaxBatch
	default:
		return 0
	}
}
