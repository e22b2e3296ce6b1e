package fsm

import (
	"fmt"
	"slices"
	"testing"

	"github.com/carillon-scheduler/carillon/fsm/bound"
	"github.com/carillon-scheduler/carillon/fsm/keys"
	"github.com/carillon-scheduler/carillon/fsm/query"
	"github.com/carillon-scheduler/carillon/fsm/result"
	"github.com/carillon-scheduler/carillon/fsm/rows"
	"github.com/carillon-scheduler/carillon/fsm/series"
	"github.com/carillon-scheduler/carillon/internal/testutil/testtier"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// seeds returns n consecutive seeds, or fewer under -short, or ten times as many fresh ones with CARILLON_CASES=full. To repeat
// a failure, set CARILLON_SEED to the seed that it names.
func seeds(t *testing.T, n uint64) (list []uint64) {
	if testing.Short() {
		n = (n + 4) / 5
	}
	first := testtier.Seed(t)
	for i := range testtier.Size(n, 10*n) {
		list = append(list, first+i)
	}
	return list
}

// TestRandomLogs checks every entry of random histories. Every third history starts below MaxLevel and is raised on the way.
func TestRandomLogs(t *testing.T) {
	const logs = 9
	used, played, occurrences, timeouts := coverage{}, 0, 0, uint64(0)
	for _, seed := range seeds(t, logs) {
		t.Run(fmt.Sprint("seed=", seed), func(t *testing.T) {
			level := uint32(bound.MaxLevel)
			if seed%3 == 0 {
				level = 1 + uint32(seed/3%(bound.MaxLevel-1))
			}
			r := newRecorder(seed, level)
			r.history(t, storagev1.ReleaseMode(1+(seed+seed/3)%3), 100)
			r.seal()
			checkLog(t, r, used)
			played, occurrences, timeouts = played+1, occurrences+verdicts(t, r.s), timeouts+r.m.Totals().TimedOut
		})
	}
	if played < logs {
		return // too few to use everything
	}
	used.requireCommands(t, bound.MaxLevel)
	used.requireValues(t, storagev1.TaskKind(0), storagev1.ReleaseMode(0))
	used.requireWorkflows(t)
	if occurrences == 0 || timeouts == 0 {
		t.Errorf("the logs have %d occurrences of recurring jobs and %d timeouts", occurrences, timeouts)
	}
}

// checkLog replays a log from its bytes. After each entry the rows must be consistent and agree with the events, paused jobs must
// not have moved, and a replica that restarts before every entry must have made the same writes. The first replica also copies
// the rows for each split, which must give the same children as deriving them at once.
func checkLog(t *testing.T, r *recorder, used coverage) {
	f, restarted, events := newFollower(), newFollower(), newReplay()
	defer func() {
		if t.Failed() {
			t.Logf("after entry %d: %v", f.index, r.log[f.index-1])
		}
	}()
	for i, step := range r.steps() {
		e := f.prepare(step)
		stopped := watch(f.m, f.memState, e)
		timers := readTimerMirror(f.memState)
		results := f.apply(e)
		timers.follow(t, f.memState, e.Commands, f.timerChanges)
		f.copier.step(t, f.memState, 40)
		restarted.restart()
		if restarted.apply(restarted.prepare(step)); restarted.chain.Sum64() != f.chain.Sum64() {
			t.Fatal("the restarted replica made other writes")
		}
		for k := range results {
			if f.m.Meta().Level == bound.MaxLevel {
				used.add(e.Commands[k], &results[k])
			}
		}
		events.follow(t, f.memState)
		if i+1 < len(r.log) && r.log[i+1].Commands[0].Repair != nil && r.edits[i+1] == nil {
			continue // in the middle of a repair
		}
		checkInvariants(t, f.memState)
		if f.copier.isDone() && i%8 == 0 {
			f.copier.verify(t, f.memState)
		}
		used.addWorkflows(f.memState)
		stopped.check(t, f.m, f.memState, results)
		if events.compare(t, f.memState); t.Failed() {
			t.FailNow()
		}
	}
	if f.hash() != r.s.hash() {
		t.Fatal("the replayed rows differ from the recorded ones")
	}
}

// stoppedJobs are the recurring jobs that are stopped before an entry in which nobody touches pauses or jobs, by what they have
// decided so far.
type stoppedJobs map[keys.JobRef]*storagev1.Job

func watch(m *Machine, s *memState, e *storagev1.Entry) stoppedJobs {
	jobs := stoppedJobs{}
	for _, c := range e.Commands {
		if c.UpdateJob != nil || c.PutJob != nil || c.DeleteJob != nil || c.CreateJobs != nil || c.PutQueue != nil || c.PutTenant != nil ||
			c.PutPauseRule != nil || c.ReleaseQuarantine != nil || c.UndeleteJobs != nil {
			return jobs
		}
	}
	s.Scan([]byte{keys.KindJob}, []byte{keys.KindJob + 1}, func(key, _ []byte) bool {
		tenant, jobID, _ := keys.ParseJob(key, keys.KindJob)
		if j := rows.JobAt(s, key); !series.IsOneShot(j) && m.settings.Stopped(tenant, j) {
			jobs[keys.JobRef{Tenant: tenant, JobID: jobID}] = j.CloneVT()
		}
		return true
	})
	return jobs
}

// check checks that nothing was decided of jobs that were stopped all the while, and that nothing of them has started.
func (jobs stoppedJobs) check(t *testing.T, m *Machine, s *memState, results []result.Result) {
	t.Helper()
	for name, was := range jobs {
		j := rows.JobAt(s, keys.Job(name.Tenant, name.JobID))
		if j.GetState() == storagev1.JobState_JOB_STATE_PAUSED && j.Version != was.Version {
			continue // its pause may have reached its end time, before failures in the same entry paused it again
		}
		if j != nil && j.Incarnation == was.Incarnation && j.DeletedMs == 0 && m.settings.Stopped(name.Tenant, j) && j.WatermarkMs != was.WatermarkMs {
			t.Errorf("%v is stopped, and went on from %d to %d", name, was.WatermarkMs, j.WatermarkMs)
		}
		for _, r := range results {
			for _, e := range r.Leases {
				if e.JobId == name.JobID && e.Tenant == name.Tenant && j != nil && m.settings.Stopped(name.Tenant, j) && !m.stoppedElsewhere(e, j) {
					t.Errorf("%s has started, and its job is stopped", keys.ExecutionID(e))
				}
			}
		}
	}
}

// stoppedElsewhere says whether what stops a job does not stop e: the queue that the job has moved to.
func (m *Machine) stoppedElsewhere(e *storagev1.Execution, j *storagev1.Job) bool {
	return j.State != storagev1.JobState_JOB_STATE_PAUSED && !m.settings.Paused(e) && !m.settings.PausedByRule(e.Tenant, j.Labels)
}

// verdicts checks that no nominal instant of a schedule has two, and counts them.
func verdicts(t *testing.T, s *memState) int {
	t.Helper()
	type span struct {
		from, to int64
		what     string
	}
	found := map[keys.Identity][]span{}
	add := func(id keys.Identity, to int64, what string) {
		at := keys.Identity{Tenant: id.Tenant, JobID: id.JobID, Incarnation: id.Incarnation}
		found[at] = append(found[at], span{id.NominalMS, to, what})
	}
	executions, _ := query.ListExecutions(s, &storagev1.Selection{Kind: storagev1.ExecutionKind_EXECUTION_KIND_SCHEDULE}, nil, 1<<20, 1<<20)
	for _, e := range executions {
		if !e.OneShot {
			add(keys.IdentityOf(e), e.NominalMs, e.State.String())
		}
	}
	s.Scan([]byte{keys.KindEnded}, []byte{keys.KindEnded + 1}, func(key, value []byte) bool {
		// What is excluded lies between the instants that fire, and so within ranges of them.
		if ref, _ := keys.ParseEnded(key); ref.Char == keys.CharRange && ref.ID.Discriminator == "" {
			v := &storagev1.RangeVerdict{}
			rows.MustDecode(key, value, v.UnmarshalVT)
			add(ref.ID, v.ToMs, v.Why)
		}
		return true
	})
	n := 0
	for id, spans := range found {
		slices.SortFunc(spans, func(a, b span) int { return int(a.from - b.from) })
		for i := range spans[1:] {
			if spans[i+1].from <= spans[i].to {
				t.Errorf("%v: %v and %v", id, spans[i], spans[i+1])
			}
		}
		n += len(spans)
	}
	return n
}
