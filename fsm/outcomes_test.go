package fsm_test

import (
	"fmt"
	"math"
	"testing"

	"github.com/carillon-scheduler/carillon/fsm"
	"github.com/carillon-scheduler/carillon/fsm/keys"
	"github.com/carillon-scheduler/carillon/fsm/query"
	"github.com/carillon-scheduler/carillon/fsm/rows"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
	"github.com/carillon-scheduler/carillon/shard/reconcile"
)

type readsAll struct{}

func (readsAll) MayReadTenant(string) bool   { return true }
func (readsAll) MayRead(string, string) bool { return true }

// Nothing fires or is claimed on time in these logs, so stuck work is expected. Their cron schedules are not real ones; package
// reconcile has random histories with those.
func TestRandomLogsReconcileWithoutGaps(t *testing.T) {
	limits := reconcile.Limits{Work: math.MaxInt, Gaps: math.MaxInt, OutOfTime: func() bool { return false }}
	for _, seed := range fsm.Seeds(t, 5) {
		t.Run(fmt.Sprint("seed=", seed), func(t *testing.T) {
			entry, checked := 0, uint64(0)
			fsm.PlayRandomLog(seed, 800, func(r rows.Reader, nowMS int64) {
				if entry++; entry%20 != 0 {
					return
				}
				for _, j := range query.JobRowsFrom(r, keys.JobRef{}, math.MaxInt) {
					if j.Job.Schedule.Cron != nil {
						continue
					}
					page := reconcile.NewPage(reconcile.Query{
						FromMS: 1, ToMS: nowMS, NowMS: nowMS, Tenant: j.Tenant, JobID: j.JobID, MinRetentionMS: 3_600_000, Access: readsAll{},
					}, limits)
					if _, err := page.CheckShard(r, reconcile.Cursor{}); err != nil {
						t.Fatal(err)
					}
					for _, gap := range page.Report().Gaps {
						if gap.Kind != carillonv1.ReconcileGapKind_RECONCILE_GAP_KIND_STUCK {
							t.Fatalf("after entry %d: %v\n%v", entry, gap, j.Job)
						}
					}
					checked += page.Report().CheckedCount
				}
			})
			if checked < 500 {
				t.Errorf("only %d occurrences were checked", checked)
			}
		})
	}
}
