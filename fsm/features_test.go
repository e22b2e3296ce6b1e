package fsm

import (
	"fmt"
	"math/rand/v2"
	"testing"

	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// featureCommand draws a command that may use any feature of JobFeaturesLevel.
func (r *recorder) featureCommand() *storagev1.Command {
	r.n++
	switch r.rng.IntN(16) {
	case 0, 1:
		return r.keyedCreate()
	case 2:
		return r.retryNow()
	case 3:
		if r.rng.IntN(3) == 0 {
			return r.filterTask()
		}
		return r.step()
	case 4:
		u := &storagev1.UpdateJob{Tenant: r.tenant(), JobId: r.job(), Fields: []string{"queue", "attempt_timeout"}}
		r.otherFields(u)
		u.Template.AttemptTimeoutMs = r.rng.Int64N(3) * 6000
		return &storagev1.Command{UpdateJob: u}
	case 5:
		return &storagev1.Command{UpdateJob: &storagev1.UpdateJob{
			Tenant: r.tenant(), JobId: r.job(), Fields: []string{"strict_overlap"}, StrictOverlap: r.rng.IntN(3) > 0,
		}}
	}
	cmd := r.command()
	for _, c := range cmd.GetCreateJobs().GetItems() {
		c.Template.AttemptTimeoutMs, c.Template.Retry.MaxElapsedMs = r.rng.Int64N(4)*5000, r.rng.Int64N(3)*minuteMS
		c.StrictOverlap = recurs(c.Schedule) && r.rng.IntN(2) == 0
	}
	if cmd.PutQueue != nil {
		cmd.PutQueue.AttemptTimeoutMs = r.rng.Int64N(2) * 8000
	}
	return cmd
}

func (r *recorder) keyedCreate() *storagev1.Command {
	c, key := r.create(), fmt.Sprint("k", r.rng.IntN(3))
	keyed := &storagev1.CreateJob{
		Tenant: c.Tenant, Hash: []byte{byte(r.rng.IntN(2))}, Labels: c.Labels, Template: c.Template, CatchUp: c.CatchUp,
		Schedule: &storagev1.Schedule{DelayMs: 1 + r.rng.Int64N(30_000)}, IdempotencyKey: fmt.Sprint("i", r.rng.IntN(50)),
	}
	if r.rng.IntN(2) == 0 {
		keyed.UniqueKey, keyed.JobId = key, "{u"+key+"}"+c.Template.Queue+"-"
	} else {
		keyed.DebounceKey, keyed.JobId = key, "{d"+key+"}"+c.Template.Queue+"-"
	}
	return &storagev1.Command{CreateJobs: &storagev1.CreateJobs{Items: []*storagev1.CreateJob{keyed}}}
}

func (r *recorder) retryNow() *storagev1.Command {
	filter := ExecutionFilter{Tenant: r.tenant(), State: storagev1.ExecutionState_EXECUTION_STATE_RETRYING}
	found, _ := ListExecutions(r.s, filter, nil, 1, 10_000)
	if len(found) == 0 {
		return r.complete()
	}
	id := ExecutionID(found[0])
	_, hint, _ := Find(r.s, id)
	return &storagev1.Command{RetryExecution: &storagev1.RetryExecution{ExecutionId: id, Hint: hint, IdempotencyKey: fmt.Sprint("k", r.n)}}
}

func (r *recorder) filterTask() *storagev1.Command {
	filter := &storagev1.Filter{
		Tenant: r.tenant(), Queue: []string{"", "q0", "q1"}[r.rng.IntN(3)], IdPrefix: []string{"", "job-1", "{"}[r.rng.IntN(3)],
	}
	if r.rng.IntN(2) == 0 {
		filter.Labels = []*storagev1.LabelSelector{{Key: "k", Value: "v0"}}
	}
	kind := []storagev1.TaskKind{storagev1.TaskKind_TASK_KIND_CANCEL_EXECUTIONS, storagev1.TaskKind_TASK_KIND_DELETE_JOBS}[r.rng.IntN(2)]
	return &storagev1.Command{StartTask: &storagev1.StartTask{Id: fmt.Sprint("f", r.n), Kind: kind, Filter: filter, DryRun: r.rng.IntN(3) == 0}}
}

// TestRandomLogsWithAllJobFeatures raises the level in the middle of a log and then mixes all features. After each entry the rows
// are consistent and agree with the events. At the end, a replica that was restarted before every entry has the same rows.
func TestRandomLogsWithAllJobFeatures(t *testing.T) {
	seeds := []uint64{235, 282} // in these, a task cancels a sequential backfill's execution while its job is being resumed
	for i := range *randomSeeds {
		seeds = append(seeds, 300+i)
	}
	for _, seed := range seeds {
		t.Run(fmt.Sprintf("seed=%d", seed), func(t *testing.T) {
			r := recordLog(seed, 60)
			r.rng = rand.New(rand.NewPCG(seed, 3))
			r.entry(&storagev1.Command{RaiseLevel: &storagev1.RaiseLevel{Level: JobFeaturesLevel}})
			for len(r.log) < 400 {
				cmds := []*storagev1.Command{r.featureCommand(), r.featureCommand(), r.featureCommand()}
				r.now += r.rng.Int64N(10_000)
				if r.entry(cmds[r.rng.IntN(3):]...); r.rng.IntN(50) == 0 {
					r.entry(r.leader())
				}
			}
			s, restarted := newMemState(), newMemState()
			m, events, seen := Open(1, s), newReplay(), uint64(0)
			for i, e := range decodeLog(t, encodeLog(r.log)) {
				(&counter{}).withQuotas(e)
				m.Apply(s, uint64(i+1), e.CloneVT())
				Open(1, restarted).Apply(restarted, uint64(i+1), e.CloneVT())
				checkInvariants(t, s)
				oneRuns(t, s)
				Events(s, seen, func(offset uint64, rec *storagev1.EventRecord) bool {
					events.apply(t, rec)
					seen = offset + 1
					return true
				})
				if events.compare(t, s); t.Failed() {
					t.Fatalf("after entry %d: %v", i, e)
				}
			}
			if s.hash() != restarted.hash() {
				t.Error("the restarted replica has other rows")
			}
		})
	}
}
