package fsm

import (
	"bytes"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/carillon-scheduler/carillon/fsm/bound"
	"github.com/carillon-scheduler/carillon/fsm/keys"
	"github.com/carillon-scheduler/carillon/fsm/partition"
	"github.com/carillon-scheduler/carillon/fsm/query"
	"github.com/carillon-scheduler/carillon/fsm/rows"
	"github.com/carillon-scheduler/carillon/fsm/search"
	"github.com/carillon-scheduler/carillon/fsm/settings"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// testCluster is a slot map and its shards. Shard n is at index n-1.
type testCluster struct {
	slots  []uint32
	shards []*recorder
}

func evenSlots(shards int) []uint32 {
	slots := make([]uint32, keys.Slots)
	for slot := range slots {
		slots[slot] = uint32(slot*shards/keys.Slots) + 1
	}
	return slots
}

func newTestCluster(seed uint64, shards int) *testCluster {
	c := &testCluster{slots: evenSlots(shards)}
	for i := range shards {
		c.shards = append(c.shards, newRecorder(seed*100+uint64(i), bound.MaxLevel))
	}
	return c
}

func (c *testCluster) shardOf(tenant, jobID string) *recorder {
	return c.shards[c.slots[keys.Slot(tenant, jobID)]-1]
}

// nowMS is a time after the last entry of every shard.
func (c *testCluster) nowMS() (ms int64) {
	for _, r := range c.shards {
		ms = max(ms, r.now+1000)
	}
	return ms
}

// run applies random entries to every shard, without the jobs of other shards, and checks the rows after every fifth.
func (c *testCluster) run(t *testing.T, entries int) {
	t.Helper()
	for _, r := range c.shards {
		isForeign := func(j *storagev1.CreateJob) bool { return c.shardOf(j.Tenant, j.JobId) != r }
		for i := range entries {
			var cmds []*storagev1.Command
			for range 4 {
				cmd := r.command()
				if cmd.CreateJobs != nil {
					cmd.CreateJobs.Items = slices.DeleteFunc(cmd.CreateJobs.Items, isForeign)
				}
				if cmd.ForgetSettings != nil && len(c.shards) > 1 {
					continue // a tombstone is removed only once every shard has it, but these shards have independent settings
				}
				if cmd.PutJob == nil || !isForeign(cmd.PutJob.Job) {
					cmds = append(cmds, cmd)
				}
			}
			r.now += r.rng.Int64N(5000)
			if r.entry(cmds...); i%5 == 4 {
				checkInvariants(t, r.s)
			}
		}
	}
}

// partition returns the rows of the targets. Shard n was read n milliseconds after the epoch.
func (c *testCluster) partition(targets int, nowMicros uint64, control ...*storagev1.TenantSettings) ([]*memState, error) {
	page := make([]*memState, targets)
	cfg := partition.Config{From: c.slots, To: evenSlots(targets), BackupMS: map[uint32]int64{}, NowMicros: nowMicros}
	cfg.Open = func(shard uint32) partition.Rows {
		page[shard-1] = newMemState()
		return page[shard-1]
	}
	for i := range c.shards {
		cfg.BackupMS[uint32(i+1)] = epochMS + int64(i+1)
	}
	p, err := partition.New(cfg)
	for i := 0; err == nil && i < len(c.shards); i++ {
		c.shards[i].s.Scan(keys.StateStart, keys.StateEnd, func(key, value []byte) bool {
			err = p.Add(uint32(i+1), key, value)
			return err == nil
		})
	}
	for i := 0; err == nil && i < len(control); i++ {
		err = p.AddSetting(keys.Tenant(control[i].Name), rows.MustEncode(control[i].MarshalVT()))
	}
	if err == nil {
		_, err = p.Finish()
	}
	return page, err
}

// restore partitions the cluster, checks the result, and starts it without its quarantine.
func (c *testCluster) restore(t *testing.T, targets int, control ...*storagev1.TenantSettings) *testCluster {
	t.Helper()
	now := c.nowMS()
	page, err := c.partition(targets, uint64(now)*1000, control...)
	if err != nil {
		t.Fatal(err)
	}
	restored := &testCluster{slots: evenSlots(targets)}
	for i, s := range page {
		checkInvariants(t, s)
		meta := rows.ReadMeta(s)
		if n := uint64(now) * 1000; meta.Fencing != n || meta.Incarnation != n || meta.History != n || meta.Quarantine.GetRestoredMs() != now {
			t.Fatalf("restored at %d with %v", now, meta)
		}
		if meta.FiguresOffset != meta.EventOffset || meta.FiguresMissingToMs != now {
			t.Fatalf("the figures do not begin at the restore: %v", meta)
		}
		meta.Quarantine = nil
		s.Set(keys.Meta(), rows.MustEncode(meta.MarshalVT()))
		r := &recorder{
			rng: rand.New(rand.NewPCG(c.shards[0].rng.Uint64(), 1)), s: s, m: Open(uint32(i+1), s), now: now, n: c.shards[0].n, lease: map[uint64]string{},
		}
		if r.entry(r.leader()); r.m.Meta().LeaderTerm != 1 {
			t.Fatal("the first leader was refused")
		}
		restored.shards = append(restored.shards, r)
	}
	return restored
}

// contents returns all that a restore must preserve, without the fencing numbers of leases. It checks that each job and execution is
// in the shard of its slot.
func (c *testCluster) contents(t *testing.T) map[string]string {
	t.Helper()
	all := map[string]string{}
	for _, r := range c.shards {
		executions, _ := query.ListExecutions(r.s, &storagev1.Selection{}, nil, 1<<20, 1<<20)
		for _, e := range executions {
			if c.shardOf(e.Tenant, e.JobId) != r {
				t.Fatalf("%s is in the wrong shard", keys.ExecutionID(e))
			}
		}
		r.s.Scan(keys.StateStart, keys.StateEnd, func(key, value []byte) bool {
			switch kind := keys.TimerKindOf(key); {
			case key[0] == keys.KindLeased:
				e := rows.DecodeExecution(key, value)
				e.Fencing = 0
				all[keys.ExecutionID(e)] += string(rows.MustEncode(e.MarshalVT()))
			case key[0] == keys.KindJob:
				name, j := rows.PeekJob(key, value)
				j = rows.WholeJob(r.s, key, j)
				if c.shardOf(name.Tenant, name.JobID) != r {
					t.Fatalf("%v is in the wrong shard", name)
				}
				for i := range j.LiveMs {
					j.LiveMs[i] = max(j.LiveMs[i], -1)
				}
				all[string(key)] += string(rows.MustEncode(j.MarshalVT()))
			case keys.IsFigures(key): // they are dropped with the events
			case strings.IndexByte("brhdxapkqfvyz", key[0]) >= 0, bytes.HasPrefix(key, []byte("wbackfill~")), bytes.HasPrefix(key, []byte("wresume~")),
				key[0] == keys.KindTimer && kind != keys.TimerLeaseEnd && kind != keys.TimerPauseEnd:
				all[string(key)] += "=" + string(value)
			}
			return true
		})
	}
	return all
}

// totals sums the gauges and lifetime counters over the shards, by field name.
func (c *testCluster) totals() map[string]uint64 {
	sums := map[string]uint64{}
	for _, r := range c.shards {
		m := r.m.Meta()
		m.ProtoReflect().Range(func(f protoreflect.FieldDescriptor, v protoreflect.Value) bool {
			if name := string(f.Name()); strings.HasSuffix(name, "_total") || rows.GaugeNamed(m, name) != nil {
				sums[name] += v.Uint()
			}
			return true
		})
		for i, n := range m.SkippedBy {
			sums[fmt.Sprint("skipped_by ", i)] += n
		}
	}
	return sums
}

func TestPartitionKeepsEveryJobAndTheMachineContinues(t *testing.T) {
	const forgetsInOneShard, twoRulesWithOneVersion = 10874924154821474315, 16054030326394265199
	for _, seed := range append(seeds(t, 5), forgetsInOneShard, twoRulesWithOneVersion) {
		for _, counts := range [][3]int{{1, 4, 3}, {3, 3, 1}, {3, 2, 5}, {4, 1, 2}} {
			t.Run(fmt.Sprintf("seed=%d/shards=%v", seed, counts), func(t *testing.T) {
				c := newTestCluster(seed, counts[0])
				c.run(t, 120)
				for _, targets := range counts[1:] {
					want, totals := c.contents(t), c.totals()
					c = c.restore(t, targets)
					if got := c.contents(t); !maps.Equal(got, want) || totals["fired_total"] == 0 {
						t.Fatalf("%d shards have %d rows that differ from the %d before", targets, len(got), len(want))
					}
					if got := c.totals(); !maps.Equal(got, totals) {
						t.Fatalf("the totals are %v, and were %v", got, totals)
					}
					c.run(t, 25)
				}
			})
		}
	}
}

// jobIn returns an id of a job of tenant t that belongs to the shard at an index.
func (c *testCluster) jobIn(index int, prefix string) string {
	for i := 0; ; i++ {
		if id := fmt.Sprint(prefix, i); c.shardOf("t", id) == c.shards[index] {
			return id
		}
	}
}

// create makes a job that is due every minute from now on.
func (c *testCluster) create(id string, strict bool) {
	r := c.shardOf("t", id)
	r.n++
	r.entry(&storagev1.Command{CreateJobs: &storagev1.CreateJobs{Items: []*storagev1.CreateJob{{
		Tenant: "t", JobId: id, Hash: rows.EncodeU64(uint64(r.n)), Template: &storagev1.Template{Queue: "q", LeaseMs: bound.HourMS},
		Schedule: &storagev1.Schedule{Every: &storagev1.Every{IntervalMs: bound.MinuteMS}}, Overlap: storagev1.Overlap_OVERLAP_SKIP, StrictOverlap: strict,
	}}}})
}

// fireAll lets a minute pass, and leases what is due.
func (c *testCluster) fireAll() {
	for _, r := range c.shards {
		r.now += bound.MinuteMS
		demand := []*storagev1.Demand{{ClaimId: fmt.Sprint("c", r.now), Worker: "w", Queues: []string{"q"}, Max: 10}}
		r.entry(&storagev1.Command{Advance: &storagev1.Advance{Limit: 100, Demand: demand}})
	}
}

func (c *testCluster) finishTasks(t *testing.T) {
	t.Helper()
	for _, r := range c.shards {
		for _, task := range rows.Tasks(r.s) {
			for !rows.ReadTask(r.s, task.Id).Finished {
				r.entry(&storagev1.Command{StepTask: &storagev1.StepTask{Id: task.Id}})
				checkInvariants(t, r.s)
			}
		}
	}
}

func (c *testCluster) job(id string) *storagev1.Job {
	return rows.JobAt(c.shardOf("t", id).s, keys.Job("t", id))
}

func TestPartitionRenumbersALeaseThatAStrictJobWaitsFor(t *testing.T) {
	c := newTestCluster(1, 2)
	kept, moved := c.jobIn(0, "a"), c.jobIn(1, "b")
	c.create(kept, false)
	c.create(moved, false)
	c.fireAll()
	c.shards[1].entry(&storagev1.Command{DeleteJob: &storagev1.DeleteJob{Tenant: "t", JobId: moved}})
	c.create(moved, true)
	if live := c.job(moved).LiveMs; !slices.Equal(live, []int64{-1}) {
		t.Fatalf("before the restore the job waits for %v", live)
	}

	c = c.restore(t, 1)
	r, numbers := c.shards[0], map[string]uint64{}
	var lease *storagev1.Execution
	search.ScanLeases(r.s, func(e *storagev1.Execution) bool {
		numbers[e.JobId], lease = e.Fencing, e.CloneVT()
		return true
	})
	if want := (map[string]uint64{kept: 1, moved: r.m.Meta().Fencing}); !maps.Equal(numbers, want) {
		t.Fatalf("the leases have the numbers %v, want %v", numbers, want)
	}
	r.entry(&storagev1.Command{Completions: &storagev1.Completions{Items: []*storagev1.Completion{{
		ExecutionId: keys.ExecutionID(lease), Fencing: lease.Fencing, Outcome: storagev1.Outcome_OUTCOME_SUCCEEDED,
	}}}})
	if live := c.job(moved).LiveMs; len(live) > 0 {
		t.Errorf("after the lease has ended, the job still waits for %v", live)
	}
}

func TestMergedDeleteTaskSparesTheJobsThatAreNewerThanItsOwnPart(t *testing.T) {
	c := newTestCluster(1, 3)
	var older, spared []string
	for index, count := range []int{1, 6, 2} {
		for i := range count {
			older = append(older, c.jobIn(index, fmt.Sprint("old", i, "-")))
			c.create(older[len(older)-1], false)
		}
	}
	older, spared = older[:7], slices.Clone(older[7:]) // the third shard was read before the task began
	for index, r := range c.shards[:2] {
		r.entry(&storagev1.Command{StartTask: &storagev1.StartTask{
			Id: "delete", Kind: storagev1.TaskKind_TASK_KIND_DELETE_JOBS, Filter: &storagev1.Filter{Tenant: "t"},
		}})
		spared = append(spared, c.jobIn(index, "new"))
		c.create(spared[len(spared)-1], false)
	}
	c.shards[1].entry(&storagev1.Command{StepTask: &storagev1.StepTask{Id: "delete", Limit: 3}})

	c = c.restore(t, 2).restore(t, 1)
	c.finishTasks(t)
	for _, id := range slices.Concat(older, spared) {
		if isDeleted := c.job(id).State == storagev1.JobState_JOB_STATE_DELETED; isDeleted != slices.Contains(older, id) {
			t.Errorf("job %s is %s", id, c.job(id).State)
		}
	}
	if done := rows.ReadTask(c.shards[0].s, "delete").DoneCount; done != uint64(len(older)) {
		t.Errorf("the task counts %d jobs, want %d", done, len(older))
	}
}

func TestPartitionReleasesJobsWhosePauseHasEndedInAnotherShard(t *testing.T) {
	c := newTestCluster(1, 2)
	id := c.jobIn(0, "a")
	c.create(id, false)
	c.shards[0].entry(&storagev1.Command{PutQueue: &storagev1.QueueSettings{Name: "q", Version: 1, Paused: true}})
	c.shards[1].entry(&storagev1.Command{PutQueue: &storagev1.QueueSettings{Name: "q", Version: 2}})
	if c.fireAll(); !c.job(id).Parked {
		t.Fatal("the job is not parked")
	}
	c = c.restore(t, 2)
	if c.finishTasks(t); c.job(id).Parked || settings.ReadQueue(c.shards[0].s, "q").Version != 2 {
		t.Errorf("the job is %v, and its queue %v", c.job(id), settings.ReadQueue(c.shards[0].s, "q"))
	}
}

func TestPartitionLeavesAPauseTheIDOfItsOwnReleaseTask(t *testing.T) {
	c := newTestCluster(1, 2)
	for i, tenant := range []string{"t", "other"} {
		c.shards[i].entry(&storagev1.Command{PutPauseRule: &storagev1.PauseRule{Id: "r", Version: 1, Tenant: tenant}})
	}
	id := c.jobIn(0, "a")
	c.create(id, false)
	if c.fireAll(); !c.job(id).Parked {
		t.Fatal("the job is not parked")
	}
	c = c.restore(t, 1)
	c.finishTasks(t)
	c.shards[0].entry(&storagev1.Command{PutPauseRule: &storagev1.PauseRule{Id: "r", Version: 2, Deleted: true}})
	if c.finishTasks(t); c.job(id).Parked || len(rows.Tasks(c.shards[0].s)) != 2 {
		t.Errorf("the job is %v, and the tasks are %v", c.job(id), rows.Tasks(c.shards[0].s))
	}
}

func TestPartitionRemovesTheJobsOfATenantThatWasDeletedDuringTheBackup(t *testing.T) {
	c := newTestCluster(1, 2)
	c.create("a", false)
	c = c.restore(t, 3, &storagev1.TenantSettings{Name: "t", Version: 2, Deleted: true})
	if c.finishTasks(t); c.job("a").State != storagev1.JobState_JOB_STATE_DELETED {
		t.Errorf("the job is %v", c.job("a"))
	}
}

func TestPartitionMergesCopiesOfAnAuditRecordAndNeverAddsAny(t *testing.T) {
	c := newTestCluster(1, 2)
	for i, outcome := range []string{"", "ok"} {
		c.shards[i].now += int64(i) // the copies expire at different times
		c.shards[i].entry(&storagev1.Command{PutAudit: &storagev1.PutAudit{Records: []*storagev1.AuditRecord{
			{Id: make([]byte, bound.AuditIDBytes), AtMs: epochMS, Outcome: outcome},
		}}})
	}
	var outcomes []string
	for _, r := range c.restore(t, 1).restore(t, 4).shards {
		err := query.ScanAudit(r.s, []byte{keys.KindAudit}, []byte{keys.KindAudit + 1}, func(_ []byte, rec *storagev1.AuditRecord) bool {
			outcomes = append(outcomes, rec.Outcome)
			return true
		})
		if err != nil {
			t.Fatal(err)
		}
	}
	if !slices.Equal(outcomes, []string{"ok"}) {
		t.Errorf("the records have the outcomes %q", outcomes)
	}
}

func TestPartitionQuarantinesFromTheEarliestSourceAndRaisesTheLevel(t *testing.T) {
	c := &testCluster{slots: evenSlots(3), shards: []*recorder{newRecorder(1, 1), newRecorder(2, 2), newRecorder(3, bound.MaxLevel)}}
	page, err := c.partition(2, uint64(c.nowMS())*1000)
	if err != nil {
		t.Fatal(err)
	}
	for i, s := range page {
		if m := rows.ReadMeta(s); m.Quarantine.BackupMs != epochMS+int64(i+1) || m.Level != bound.MaxLevel {
			t.Errorf("shard %d has %v", i+1, m)
		}
	}
}

func TestPartitionRefusesATimeThatWouldNotRaiseTheCounters(t *testing.T) {
	c := newTestCluster(1, 1).restore(t, 1)
	issued := c.shards[0].m.Meta().Fencing
	if _, err := c.partition(1, issued); !errors.Is(err, partition.ErrCountersAhead) {
		t.Errorf("at the time of the last number: %v", err)
	}
	if _, err := c.partition(1, issued+1); err != nil {
		t.Errorf("a microsecond later: %v", err)
	}
}

func TestPartitionRefusesRowsThatItCannotPlace(t *testing.T) {
	foreign := newTestCluster(1, 2).jobIn(1, "a")
	for _, bad := range []struct {
		key, value []byte
		says       string
	}{
		{keys.Job("t", foreign), nil, "belongs to shard 2"},
		{[]byte("jno-terminator"), nil, "corrupt row"},
		{[]byte("zunknown\x00kind\x00"), nil, "corrupt row"},
		{keys.Leased(1), []byte{0xff}, "corrupt row"},
		{keys.Queue("q"), nil, "corrupt row"},
		{keys.Meta(), rows.MustEncode((&storagev1.Meta{Level: bound.MaxLevel + 1}).MarshalVT()), "needs level"},
	} {
		c := newTestCluster(1, 2)
		c.shards[0].s.Set(bad.key, bad.value)
		if _, err := c.partition(1, uint64(c.nowMS())*1000); err == nil || !strings.Contains(err.Error(), bad.says) {
			t.Errorf("row %q: %v, want %q", bad.key, err, bad.says)
		}
	}
}
