package fsm

import (
	"fmt"
	"strings"
	"testing"

	"github.com/carillon-scheduler/carillon/fsm/check"
	"github.com/carillon-scheduler/carillon/fsm/keys"
	"github.com/carillon-scheduler/carillon/fsm/rows"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// countingReader counts the rows that are read, and separately those that are looked up.
type countingReader struct {
	rows.Reader
	rows, lookups int
}

func (r *countingReader) Get(key []byte) ([]byte, bool) {
	r.rows, r.lookups = r.rows+1, r.lookups+1
	return r.Reader.Get(key)
}

func (r *countingReader) Scan(start, end []byte, fn func(key, value []byte) bool) {
	r.Reader.Scan(start, end, func(key, value []byte) bool { r.rows++; return fn(key, value) })
}

// largeShard has n waiting, n ready and n ended one-shot jobs, and the history of n recurring jobs spread over five buckets.
func largeShard(n int) *memState {
	s := newMemState()
	s.Set(keys.Meta(), rows.MustEncode((&storagev1.Meta{Level: 1, Jobs: uint64(3 * n), Waiting: uint64(n), Ready: uint64(n), Incarnation: 1}).MarshalVT()))
	job := &storagev1.Job{Version: 1, Incarnation: 1, State: storagev1.JobState_JOB_STATE_ACTIVE, Schedule: &storagev1.Schedule{AtMs: epochMS}}
	for i := range 4 * n {
		e := &storagev1.Execution{
			Tenant: "t", JobId: fmt.Sprint("j", i), Incarnation: 1, Kind: storagev1.ExecutionKind_EXECUTION_KIND_SCHEDULE, NominalMs: epochMS,
			OneShot: i%4 != 3, Template: &storagev1.Template{Queue: "q"}, State: storagev1.ExecutionState_EXECUTION_STATE_SUCCEEDED,
		}
		if e.OneShot {
			s.Set(keys.Job("t", e.JobId), rows.MustEncode(job.MarshalVT()))
		}
		id := keys.IdentityOf(e)
		key := keys.Ended(uint32(i%5), &id, keys.CharSchedule)
		switch i % 4 {
		case 0:
			key, e.State = keys.JobTimer(epochMS, keys.TimerOneShot, "t", e.JobId), storagev1.ExecutionState_EXECUTION_STATE_WAITING
		case 1:
			key, e.State = keys.Ready(e), storagev1.ExecutionState_EXECUTION_STATE_READY
		}
		s.Set(key, rows.MustEncode(e.MarshalVT()))
	}
	return s
}

// With room for only 50 identities, a shard of any size costs the same reads per row, and damage adds a fixed number of passes.
func TestCheckReadsEachRowAFewTimes(t *testing.T) {
	for _, n := range []int{100, 2000} {
		for _, c := range []struct {
			name            string
			plant           func(*memState) bool
			found, maxReads int
		}{
			{"sound", func(*memState) bool { return true }, 0, 2},
			{"duplicate", again(keys.KindEnded), 1, 4},
			{"lost execution", without(keys.KindEnded, func(key, _ []byte) bool { return strings.Contains(string(key), "j10\x00") }), 1, 4},
		} {
			s := largeShard(n)
			if !c.plant(s) {
				t.Fatalf("%s: nothing was planted", c.name)
			}
			var found []check.Violation
			r := &countingReader{Reader: uncounted{s}}
			check.Within(r, 50, func(v check.Violation) { found = append(found, v) })
			if len(found) != c.found || r.rows > c.maxReads*len(s.keys) || r.lookups > 20 {
				t.Errorf("%s: %d reads and %d lookups for %d rows found %v", c.name, r.rows, r.lookups, len(s.keys), found)
			}
		}
	}
}

// Every execution that is stored a second time is found, whichever way it is screened and however small the memory limit.
func TestCheckFindsEveryDuplicate(t *testing.T) {
	for _, seed := range seeds(t, 4) {
		s := recordLog(seed, 150).s
		check.EachExecution(s, func(key, value []byte, id *keys.Identity) {
			if id.IsStep() {
				return // it has no place in the history
			}
			e := &storagev1.Execution{}
			rows.MustDecode(key, value, e.UnmarshalVT)
			rows.SetNames(e, id)
			e.State, e.AttemptDeadlineMs = storagev1.ExecutionState_EXECUTION_STATE_SUCCEEDED, 0
			damaged := s.clone()
			damaged.Set(keys.Ended(1<<30, id, keys.KindChar(id.Kind)), rows.EncodeNamed(e))
			for _, limit := range []int{2, check.MaxHashes} {
				found := false
				check.Within(damaged, limit, func(v check.Violation) { found = found || strings.Contains(v.Detail, "stored twice") })
				if !found {
					t.Errorf("seed %d, limit %d: the copy of %q was not found", seed, limit, key)
				}
			}
		})
	}
}

func TestCheckFindsPendingOneShotsWhoseJobChanged(t *testing.T) {
	pause := func(s *memState, key []byte) {
		j := rows.JobAt(s, key)
		j.State = storagev1.JobState_JOB_STATE_PAUSED
		s.Set(key, rows.MustEncode(j.MarshalVT()))
	}
	for _, c := range []struct {
		jobID, rule string
		damage      func(*memState, []byte)
	}{
		{"j0", check.RuleTimer, (*memState).Delete}, {"j0", check.RuleTimer, pause}, {"j1", check.RuleJob, (*memState).Delete}, {"j1", check.RuleMarker, pause},
	} {
		s, found := largeShard(10), map[string]int{}
		c.damage(s, keys.Job("t", c.jobID))
		check.Shard(s, func(v check.Violation) { found[v.Rule]++ })
		if found[c.rule] != 1 {
			t.Errorf("job %s: found %v, want one violation of %q", c.jobID, found, c.rule)
		}
	}
}

func TestCheckAcceptsALeaseOfARecreatedTenant(t *testing.T) {
	sc := newScript(t) // it checks the rows after every entry
	var out strings.Builder
	sc.line(&out, "create id=d at=100d")
	sc.line(&out, "trigger id=d key=k")
	sc.line(&out, "claim max=1")
	sc.apply(&storagev1.Command{PutTenant: &storagev1.TenantSettings{Name: "t", Version: 1, Deleting: true}})
	sc.apply(&storagev1.Command{StartTask: &storagev1.StartTask{
		Id: "gone", Kind: storagev1.TaskKind_TASK_KIND_DELETE_TENANT, Filter: &storagev1.Filter{Tenant: "t"},
	}})
	for !rows.ReadTask(sc.s, "gone").Finished {
		sc.apply(&storagev1.Command{StepTask: &storagev1.StepTask{Id: "gone", Limit: 100}})
	}
	sc.apply(&storagev1.Command{PutTenant: &storagev1.TenantSettings{Name: "t", Version: 2}})
	sc.line(&out, "create id=d at=200d")
	if j := rows.JobAt(sc.s, keys.Job("t", "d")); !firstRow(sc.s, keys.KindLeased, anyRow) || j.GetIncarnation() != 2 {
		t.Fatalf("want a lease and a new job, got %v after\n%s", j, &out)
	}
	checkInvariants(t, sc.s)
}

func TestCheckSlotsNamesForeignJobs(t *testing.T) {
	var found []check.Violation
	shardOf := func(_, jobID string) uint32 { return map[string]uint32{"j5": 7}[jobID] }
	check.Slots(largeShard(10), 0, shardOf, func(v check.Violation) { found = append(found, v) })
	if len(found) != 1 || found[0].Rule != check.RuleSlot || string(found[0].Key) != string(keys.Job("t", "j5")) {
		t.Errorf("found %v", found)
	}
}
