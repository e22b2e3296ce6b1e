package fsm

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// countingReader counts the rows that are read, and separately those that are looked up.
type countingReader struct {
	Reader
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
	s.Set(MetaKey(), mustEncode((&storagev1.Meta{Level: 1, Jobs: uint64(3 * n), Waiting: uint64(n), Ready: uint64(n), Incarnation: 1}).MarshalVT()))
	job := &storagev1.Job{Version: 1, Incarnation: 1, State: storagev1.JobState_JOB_STATE_ACTIVE, Schedule: &storagev1.Schedule{AtMs: epochMS}}
	for i := range 4 * n {
		e := &storagev1.Execution{
			Tenant: "t", JobId: fmt.Sprint("j", i), Incarnation: 1, Kind: storagev1.ExecutionKind_EXECUTION_KIND_SCHEDULE, NominalMs: epochMS,
			OneShot: i%4 != 3, Template: &storagev1.Template{Queue: "q"}, State: storagev1.ExecutionState_EXECUTION_STATE_SUCCEEDED,
		}
		if e.OneShot {
			s.Set(JobKey("t", e.JobId), mustEncode(job.MarshalVT()))
		}
		id := IdentityOf(e)
		key := endedKey(uint32(i%5), &id, charSchedule)
		switch i % 4 {
		case 0:
			key, e.State = timerJobKey(epochMS, TimerOneShot, "t", e.JobId), storagev1.ExecutionState_EXECUTION_STATE_WAITING
		case 1:
			key, e.State = ReadyKey(e), storagev1.ExecutionState_EXECUTION_STATE_READY
		}
		s.Set(key, mustEncode(e.MarshalVT()))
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
			{"duplicate", again(KindEnded), 1, 4},
			{"lost execution", without(KindEnded, func(key, _ []byte) bool { return strings.Contains(string(key), "j10\x00") }), 1, 4},
		} {
			s := largeShard(n)
			if !c.plant(s) {
				t.Fatalf("%s: nothing was planted", c.name)
			}
			var found []Violation
			r := &countingReader{Reader: uncounted{s}}
			newChecker(r, func(v Violation) { found = append(found, v) }).run(50)
			if len(found) != c.found || r.rows > c.maxReads*len(s.keys) || r.lookups > 20 {
				t.Errorf("%s: %d reads and %d lookups for %d rows found %v", c.name, r.rows, r.lookups, len(s.keys), found)
			}
		}
	}
}

func TestIdentityMergeSortsAcrossPages(t *testing.T) {
	s := largeShard(100)
	var want, got []string
	var buckets [][]byte
	for bucket := range uint32(6) { // the last is empty
		buckets = append(buckets, endedBucket(bucket))
	}
	s.Scan([]byte{KindEnded}, []byte{KindEnded + 1}, func(key, _ []byte) bool { want = append(want, string(key[5:])); return true })
	for len(buckets) < mergeRows/minMergePage { // many ranges make the pages small
		buckets = append(buckets, endedBucket(uint32(len(buckets))))
	}
	m := newIdentityMerge(s, buckets)
	for id := m.next(nil); id != nil; id = m.next(nil) {
		got = append(got, string(id))
	}
	if slices.Sort(want); !slices.Equal(got, want) || m.page != minMergePage {
		t.Errorf("pages of %d gave %d identities, want %d in order", m.page, len(got), len(want))
	}
}

// Every execution that is stored a second time is found, whichever way it is screened and however small the memory limit.
func TestCheckFindsEveryDuplicate(t *testing.T) {
	for _, seed := range seeds(t, 4) {
		s := recordLog(seed, 150).s
		newChecker(s, nil).executions(func(key, value []byte, id *Identity) {
			e := &storagev1.Execution{}
			mustDecode(key, value, e.UnmarshalVT)
			name(e, id)
			e.State, e.AttemptDeadlineMs = storagev1.ExecutionState_EXECUTION_STATE_SUCCEEDED, 0
			damaged := s.clone()
			damaged.Set(endedKey(1<<30, id, kindChar(id.Kind)), encodeNamed(e))
			for _, limit := range []int{2, maxCheckIdentities} {
				found := false
				newChecker(damaged, func(v Violation) { found = found || strings.Contains(v.Detail, "stored twice") }).run(limit)
				if !found {
					t.Errorf("seed %d, limit %d: the copy of %q was not found", seed, limit, key)
				}
			}
		})
	}
}

func TestCheckFindsPendingOneShotsWhoseJobChanged(t *testing.T) {
	pause := func(s *memState, key []byte) {
		j := getJob(s, key)
		j.State = storagev1.JobState_JOB_STATE_PAUSED
		s.Set(key, mustEncode(j.MarshalVT()))
	}
	for _, c := range []struct {
		jobID, rule string
		damage      func(*memState, []byte)
	}{
		{"j0", RuleTimer, (*memState).Delete}, {"j0", RuleTimer, pause}, {"j1", RuleJob, (*memState).Delete}, {"j1", RuleMarker, pause},
	} {
		s, found := largeShard(10), map[string]int{}
		c.damage(s, JobKey("t", c.jobID))
		Check(s, func(v Violation) { found[v.Rule]++ })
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
	for !ReadTask(sc.s, "gone").Finished {
		sc.apply(&storagev1.Command{StepTask: &storagev1.StepTask{Id: "gone", Limit: 100}})
	}
	sc.apply(&storagev1.Command{PutTenant: &storagev1.TenantSettings{Name: "t", Version: 2}})
	sc.line(&out, "create id=d at=200d")
	if j := getJob(sc.s, JobKey("t", "d")); !firstRow(sc.s, KindLeased, anyRow) || j.GetIncarnation() != 2 {
		t.Fatalf("want a lease and a new job, got %v after\n%s", j, &out)
	}
	checkInvariants(t, sc.s)
}

func TestCheckSlotsNamesForeignJobs(t *testing.T) {
	var found []Violation
	shardOf := func(_, jobID string) uint32 { return map[string]uint32{"j5": 7}[jobID] }
	CheckSlots(largeShard(10), 0, shardOf, func(v Violation) { found = append(found, v) })
	if len(found) != 1 || found[0].Rule != RuleSlot || string(found[0].Key) != string(JobKey("t", "j5")) {
		t.Errorf("found %v", found)
	}
}
