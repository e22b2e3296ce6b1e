package fsm

import (
	"fmt"
	"math"
	"slices"
	"strings"
	"testing"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/carillon-scheduler/carillon/fsm/bound"
	"github.com/carillon-scheduler/carillon/fsm/query"
	"github.com/carillon-scheduler/carillon/fsm/undelete"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

func savedParts(t failer, backup *memState, f *storagev1.Selection) (parts []*storagev1.SavedJob) {
	err := undelete.Save(backup, f, func(part *storagev1.SavedJob, _ []string) (bool, error) {
		parts = append(parts, part)
		return true, nil
	})
	if err != nil {
		t.Fatalf("save the jobs: %v", err)
	}
	return parts
}

func undeleteCommand(parts ...*storagev1.SavedJob) *storagev1.Command {
	return &storagev1.Command{UndeleteJobs: &storagev1.UndeleteJobs{Items: parts}}
}

// deleteAfterBackup saves a tenant's jobs, plays up to n entries, and deletes the jobs or the tenant. Days may pass after that.
func (r *recorder) deleteAfterBackup(t *testing.T, n int) []*storagev1.SavedJob {
	f := &storagev1.Filter{Tenant: r.tenant()}
	parts := savedParts(t, r.s.clone(), &storagev1.Selection{Tenant: f.Tenant})
	r.play(pick(r, 0, n))
	if id := fmt.Sprint("mistake-", len(r.log)); r.oneIn(2) {
		r.deleteNamedTenant(f.Tenant)
	} else {
		r.entry(&storagev1.Command{StartTask: &storagev1.StartTask{Id: id, Kind: storagev1.TaskKind_TASK_KIND_DELETE_JOBS, Filter: f}})
		r.entry(&storagev1.Command{StepTask: &storagev1.StepTask{Id: id}})
	}
	if r.oneIn(4) {
		r.now += pick[int64](r, 2, 5) * bound.DayMS
		r.entry(&storagev1.Command{Housekeep: &storagev1.Housekeep{}})
	}
	return parts
}

// deleteAndUndelete undoes a deletion twice, with about n entries of traffic after each time.
func (r *recorder) deleteAndUndelete(t *testing.T, n int) {
	parts := r.deleteAfterBackup(t, n)
	for range 2 {
		for batch := range slices.Chunk(parts, 3) {
			c := undeleteCommand(batch...)
			for i, item := range undelete.Preview(r.s, c.UndeleteJobs, r.now).Items {
				if strings.Contains(item.Undeleted.Reason, "inconsistent") {
					t.Fatalf("%s: %v", item.Undeleted.Reason, batch[i])
				}
			}
			r.entry(c)
		}
		r.play(n)
	}
}

func TestUndeletesInRandomLogs(t *testing.T) {
	for _, seed := range seeds(t, 12) {
		t.Run(fmt.Sprint("seed=", seed), func(t *testing.T) {
			r := recordLog(seed, 120)
			r.deleteAndUndelete(t, 20)
			r.deleteAndUndelete(t, 20)
			checkLog(t, r, coverage{})
			verdicts(t, r.s)
		})
	}
}

// mutate changes one random field of m, at any depth.
func (r *recorder) mutate(m protoreflect.Message) {
	fields := m.Descriptor().Fields()
	f := fields.Get(r.rng.IntN(fields.Len()))
	n := pick(r, -1, 1, 2, 3, 4, 6, r.now, r.now+bound.DayMS, math.MaxInt64)
	values := map[protoreflect.Kind]any{
		protoreflect.BoolKind: true, protoreflect.EnumKind: protoreflect.EnumNumber(n), protoreflect.Int64Kind: n, protoreflect.Uint64Kind: uint64(n),
		protoreflect.Uint32Kind: uint32(n), protoreflect.Fixed64Kind: uint64(n), protoreflect.StringKind: pick(r, "x", "\x00"), protoreflect.BytesKind: []byte("x"),
	}
	switch {
	case r.oneIn(6):
		m.Clear(f)
	case f.IsList() && f.Message() != nil && m.Has(f):
		r.mutate(m.Get(f).List().Get(r.rng.IntN(m.Get(f).List().Len())).Message())
	case f.IsList():
		list := m.Mutable(f).List()
		list.Append(list.NewElement())
	case f.Message() != nil:
		r.mutate(m.Mutable(f).Message())
	default:
		m.Set(f, protoreflect.ValueOf(values[f.Kind()]))
	}
}

func TestUndeleteOfDamagedJobsKeepsTheInvariants(t *testing.T) {
	const lostFutureAttempt = 1936725094415824204
	for _, seed := range append(seeds(t, 6), lostFutureAttempt) {
		t.Run(fmt.Sprint("seed=", seed), func(t *testing.T) {
			r := recordLog(seed, 100)
			parts := r.deleteAfterBackup(t, 10)
			deleted := r.s
			for range 40 {
				r.s = deleted.clone()
				r.m = Open(1, r.s)
				for _, part := range parts {
					part = part.CloneVT()
					targets := []proto.Message{part, part.Job}
					for _, x := range part.Executions {
						targets = append(targets, x, x.Execution, x.Execution)
					}
					r.mutate(pick(r, targets...).ProtoReflect())
					r.entry(undeleteCommand(part))
				}
				checkInvariants(t, r.s)
				r.entry(&storagev1.Command{StartTask: &storagev1.StartTask{Id: "all", Kind: storagev1.TaskKind_TASK_KIND_REQUEUE_DEAD}},
					&storagev1.Command{StepTask: &storagev1.StepTask{Id: "all"}}, &storagev1.Command{Advance: &storagev1.Advance{}})
				checkInvariants(t, r.s)
			}
		})
	}
}

// deleteAndUndelete predicts that undoing a deletion at once changes nothing, except that the due occurrences are skipped.
func (m *modelTest) deleteAndUndelete(j *modelJob) {
	isUnsuitable := func(e *modelExecution) bool { return e.job.id == j.id && (e.state == "leased" || e.state == "purged") }
	if m.hasWorkflows || j.sequence != nil || j.cron || slices.ContainsFunc(m.executions, isUnsuitable) {
		return
	}
	parts := slices.DeleteFunc(savedParts(m.t, m.s.clone(), &storagev1.Selection{Tenant: "t", IdPrefix: j.id}),
		func(part *storagev1.SavedJob) bool { return part.JobId != j.id })
	hints, _ := query.LiveExecutionKeys(m.s, "t", j.id, bound.MaxBatch)
	m.must(&storagev1.Command{DeleteJob: &storagev1.DeleteJob{Tenant: "t", JobId: j.id, Hints: hints}})
	for _, want := range []string{"RESTORED", "PRESENT"} {
		for _, part := range parts {
			expectEqual(m, "outcome of the undelete", outcomeOf(m.must(undeleteCommand(part)).Items[0]), want)
		}
	}
	if !j.oneShot {
		j.skipUpTo(m.now)
	} else if j.uniqueKey != "" && m.holderOf(j.uniqueKey) == j {
		m.revived[j.uniqueKey] = j
	}
}
