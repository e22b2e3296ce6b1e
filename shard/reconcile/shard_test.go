package reconcile

import (
	"bytes"
	"cmp"
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/carillon-scheduler/carillon/cron/schedule"
	"github.com/carillon-scheduler/carillon/fsm"
	"github.com/carillon-scheduler/carillon/fsm/bound"
	"github.com/carillon-scheduler/carillon/fsm/keys"
	"github.com/carillon-scheduler/carillon/fsm/partition"
	"github.com/carillon-scheduler/carillon/fsm/quarantine"
	"github.com/carillon-scheduler/carillon/fsm/query"
	"github.com/carillon-scheduler/carillon/fsm/result"
	"github.com/carillon-scheduler/carillon/fsm/rows"
	"github.com/carillon-scheduler/carillon/fsm/settings"
	"github.com/carillon-scheduler/carillon/node/expand"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

const (
	second = int64(1000)
	minute = 60 * second
	hour   = 60 * minute
	day    = 24 * hour

	succeeds = storagev1.Outcome_OUTCOME_SUCCEEDED
	fails    = storagev1.Outcome_OUTCOME_FAILED
	noWorker = storagev1.Outcome_OUTCOME_UNSPECIFIED
)

// start is noon on the day before daylight saving time begins in Berlin.
var start = time.Date(2026, 3, 28, 12, 0, 0, 0, time.UTC).UnixMilli()

// memoryRows is an rows.State in memory.
type memoryRows struct {
	keys   []string
	values map[string][]byte
}

func newRows() *memoryRows { return &memoryRows{values: map[string][]byte{}} }

func (r *memoryRows) Get(key []byte) ([]byte, bool) {
	value, ok := r.values[string(key)]
	return value, ok
}

func (r *memoryRows) Scan(from, end []byte, fn func(key, value []byte) bool) {
	for next := string(from); ; {
		i, _ := slices.BinarySearch(r.keys, next)
		if i == len(r.keys) || end != nil && r.keys[i] >= string(end) {
			return
		}
		key := r.keys[i]
		if next = key + "\x00"; !fn([]byte(key), r.values[key]) {
			return
		}
	}
}

func (r *memoryRows) Set(key, value []byte) {
	if i, ok := slices.BinarySearch(r.keys, string(key)); !ok {
		r.keys = slices.Insert(r.keys, i, string(key))
	}
	r.values[string(key)] = bytes.Clone(value)
}

func (r *memoryRows) Delete(key []byte) { r.DeleteRange(key, append(bytes.Clone(key), 0)) }

func (r *memoryRows) DeleteRange(from, end []byte) {
	i, _ := slices.BinarySearch(r.keys, string(from))
	j, _ := slices.BinarySearch(r.keys, string(end))
	for _, key := range r.keys[i:max(i, j)] {
		delete(r.values, key)
	}
	r.keys = slices.Delete(r.keys, i, max(i, j))
}

// shard drives the real state machine and cron evaluator as a leader would, on a virtual clock.
type shard struct {
	t       *testing.T
	rows    *memoryRows
	machine *fsm.Machine
	now     int64
	index   uint64
	term    uint64
	// worker is the outcome with which each ready execution is completed at once.
	worker   storagev1.Outcome
	toExpand []keys.JobRef
	hasTasks bool
}

func newShard(t *testing.T) *shard {
	s := newShardAtLevel1(t)
	s.raiseLevel()
	return s
}

func newShardAtLevel1(t *testing.T) *shard {
	s := &shard{t: t, rows: newRows(), now: start, worker: succeeds}
	s.lead()
	return s
}

func (s *shard) raiseLevel() {
	s.must(&storagev1.Command{RaiseLevel: &storagev1.RaiseLevel{Level: bound.MaxLevel}})
}

// lead begins a new term.
func (s *shard) lead() {
	s.term++
	s.machine = fsm.Open(1, s.rows)
	s.must(&storagev1.Command{LeaderStart: &storagev1.LeaderStart{Term: s.term, Store: "store"}})
}

func (s *shard) do(cmd *storagev1.Command) result.Result {
	s.index++
	results, effects := s.machine.Apply(s.rows, s.index, &storagev1.Entry{
		Term: s.term, StampMs: s.now, Commands: []*storagev1.Command{cmd.CloneVT()},
	})
	s.toExpand, s.hasTasks = append(s.toExpand, effects.Expand...), s.hasTasks || effects.TasksStarted
	return results[0]
}

func (s *shard) must(cmd *storagev1.Command) result.Result {
	s.t.Helper()
	res := s.do(cmd)
	for _, item := range append(res.Items, result.Item{Refusal: res.Refusal}) {
		if item.Refusal != nil {
			s.t.Fatalf("%v: %+v", cmd, item.Refusal)
		}
	}
	return res
}

// pass lets time go by and fires each timer on time.
func (s *shard) pass(ms int64) {
	for end := s.now + ms; ; {
		s.settle()
		if s.now == end {
			return
		}
		s.now = end
		if atMS, ok := query.FirstTimer(s.rows); ok {
			s.now = min(end, atMS)
		}
	}
}

// outage lets time go by without a leader.
func (s *shard) outage(ms int64) {
	s.now += ms
	s.lead()
	s.settle()
}

// settle does everything that is due now.
func (s *shard) settle() {
	for {
		res := s.must(&storagev1.Command{Advance: &storagev1.Advance{}})
		expansion := s.expansion()
		if expansion != nil {
			s.do(expansion)
		}
		stepped := s.stepTasks()
		worked := s.worker != noWorker && s.complete(s.claim(minute), s.worker)
		if res.Fired == 0 && expansion == nil && !stepped && !worked {
			return
		}
	}
}

// expansion returns the expander's command for the jobs that have asked for one, or nil.
func (s *shard) expansion() *storagev1.Command {
	calendar, queue := schedule.Builtin(), expand.NewQueue(0, &expand.Counters{})
	queue.Add(1, s.toExpand...)
	jobs, _ := queue.Take(1)
	evaluator := expand.Evaluator{ZoneVersion: calendar.ZoneData().Version(), Horizon: calendar.Horizon, Pass: calendar.Pass}
	batch := evaluator.Evaluate(s.rows, jobs, s.now, func() bool { return false })
	if s.toExpand = nil; batch.Err() != nil {
		s.t.Fatal(batch.Err())
	}
	return batch.Command()
}

// stepTasks advances each unfinished task, and reports whether one of them finished.
func (s *shard) stepTasks() (finished bool) {
	if !s.hasTasks {
		return false
	}
	s.hasTasks = false
	for _, task := range rows.Tasks(s.rows) {
		if !task.Finished {
			done := s.do(&storagev1.Command{StepTask: &storagev1.StepTask{Id: task.Id, Limit: 500}}).Task.GetFinished()
			finished, s.hasTasks = finished || done, s.hasTasks || !done
		}
	}
	return finished
}

// claim leases the ready executions that no pause stops.
func (s *shard) claim(leaseMS int64) []*storagev1.Execution {
	claim := &storagev1.Claim{ClaimId: fmt.Sprint("claim-", s.index), Worker: "w", LeaseMs: leaseMS}
	query.ScanReady(s.rows, nil, nil, func(ref result.ReadyRef) bool {
		if !settings.QueuePaused(settings.ReadQueue(s.rows, ref.Queue)) && !settings.TenantPaused(settings.ReadTenant(s.rows, ref.Tenant)) {
			claim.Picks = append(claim.Picks, ref.Key)
		}
		return len(claim.Picks) < bound.MaxBatch
	})
	if len(claim.Picks) == 0 {
		return nil
	}
	return s.do(&storagev1.Command{Claim: claim}).Leases
}

// complete reports an outcome for each lease, and whether there was any.
func (s *shard) complete(leases []*storagev1.Execution, outcome storagev1.Outcome) bool {
	if len(leases) == 0 {
		return false
	}
	c := &storagev1.Completions{}
	for _, e := range leases {
		c.Items = append(c.Items, &storagev1.Completion{ExecutionId: keys.ExecutionID(e), Fencing: e.Fencing, Outcome: outcome, Worker: "w"})
	}
	s.must(&storagev1.Command{Completions: c})
	return true
}

func (s *shard) housekeep() {
	for s.must(&storagev1.Command{Housekeep: &storagev1.Housekeep{}}).More {
	}
}

func at(ms int64) *storagev1.Schedule { return &storagev1.Schedule{AtMs: ms} }

func everyMS(intervalMS int64) *storagev1.Schedule {
	return &storagev1.Schedule{Every: &storagev1.Every{IntervalMs: intervalMS, AnchorMs: start}}
}

func cronIn(zone, line string) *storagev1.Schedule {
	return &storagev1.Schedule{Cron: &storagev1.Cron{Zone: zone, Lines: []string{line}}}
}

// everyMinute returns an interval and a cron schedule with the same occurrences.
func everyMinute() map[string]*storagev1.Schedule {
	return map[string]*storagev1.Schedule{"interval": everyMS(minute), "cron": cronIn("", "* * * * *")}
}

func (s *shard) horizon(when *storagev1.Schedule) *storagev1.Horizon {
	if when.GetCron() == nil {
		return nil
	}
	h, err := schedule.Builtin().Horizon(when.Cron, s.now, 16)
	if err != nil {
		s.t.Fatal(err)
	}
	return h
}

// definition returns a job of tenant t in queue q that has one attempt.
func (s *shard) definition(id string, when *storagev1.Schedule, changes ...func(*storagev1.CreateJob)) *storagev1.CreateJob {
	c := &storagev1.CreateJob{
		Tenant: "t", JobId: id, Hash: fmt.Append(nil, s.index), Schedule: when.CloneVT(), Horizon: s.horizon(when), HorizonFromMs: s.now,
		Template: &storagev1.Template{Queue: "q", Retry: &storagev1.RetryPolicy{MaxAttempts: 1, FirstDelayMs: minute, FactorThousandths: 1000}},
	}
	for _, change := range changes {
		change(c)
	}
	return c
}

func creation(jobs ...*storagev1.CreateJob) *storagev1.Command {
	return &storagev1.Command{CreateJobs: &storagev1.CreateJobs{Items: jobs}}
}

func (s *shard) create(id string, when *storagev1.Schedule, changes ...func(*storagev1.CreateJob)) {
	s.t.Helper()
	s.must(creation(s.definition(id, when, changes...)))
}

// change returns the command for an update of a job of tenant t.
func (s *shard) change(id string, u *storagev1.UpdateJob, fields ...string) *storagev1.Command {
	u.Tenant, u.JobId, u.Fields = "t", id, fields
	u.Horizon, u.HorizonFromMs = s.horizon(u.Schedule), s.now
	return &storagev1.Command{UpdateJob: u}
}

func (s *shard) pauseJob(id string, paused bool) *storagev1.Command {
	state := storagev1.JobState_JOB_STATE_ACTIVE
	if paused {
		state = storagev1.JobState_JOB_STATE_PAUSED
	}
	return s.change(id, &storagev1.UpdateJob{State: state}, "state")
}

func (s *shard) putQueue(q *storagev1.QueueSettings) *storagev1.Command {
	q.Name, q.Version, q.UpdatedMs = cmp.Or(q.Name, "q"), s.index, s.now
	return &storagev1.Command{PutQueue: q}
}

func (s *shard) putTenant(t *storagev1.TenantSettings) *storagev1.Command {
	t.Name, t.Version, t.UpdatedMs = "t", s.index, s.now
	return &storagev1.Command{PutTenant: t}
}

// pauses returns, by scope, functions for the commands that pause and resume a job. A rule pauses all jobs.
func (s *shard) pauses(id string) map[string]func(paused bool) *storagev1.Command {
	return map[string]func(bool) *storagev1.Command{
		"job":    func(paused bool) *storagev1.Command { return s.pauseJob(id, paused) },
		"queue":  func(paused bool) *storagev1.Command { return s.putQueue(&storagev1.QueueSettings{Paused: paused}) },
		"tenant": func(paused bool) *storagev1.Command { return s.putTenant(&storagev1.TenantSettings{Paused: paused}) },
		"rule": func(paused bool) *storagev1.Command {
			return &storagev1.Command{PutPauseRule: &storagev1.PauseRule{Id: "all", Version: s.index, UpdatedMs: s.now, Deleted: !paused}}
		},
	}
}

var pauseScopes = []string{"job", "queue", "tenant", "rule"}

func deletion(id string) *storagev1.Command {
	return &storagev1.Command{DeleteJob: &storagev1.DeleteJob{Tenant: "t", JobId: id}}
}

// executionID returns the id of the scheduled execution of a job of tenant t.
func (s *shard) executionID(job string, atMS int64) string {
	return query.JobRow{JobRef: keys.JobRef{Tenant: "t", JobID: job}, Job: rows.ReadJob(s.rows, "t", job)}.Execution(atMS).String()
}

func purging(ids ...string) *storagev1.Command {
	return &storagev1.Command{PurgeDead: &storagev1.PurgeDead{ExecutionIds: ids}}
}

func requeuing(toQueue string, ids ...string) *storagev1.Command {
	return &storagev1.Command{RequeueDead: &storagev1.RequeueDead{ExecutionIds: ids, Order: &storagev1.DeadLetterOrder{Queue: toQueue}}}
}

// restore replaces the shard with one that was restored from its backup after downMS.
func (s *shard) restore(downMS int64) {
	target, slots := newRows(), slices.Repeat([]uint32{1}, keys.Slots)
	p, err := partition.New(partition.Config{
		From: slots, To: slots, BackupMS: map[uint32]int64{1: s.now}, NowMicros: uint64(s.now+downMS) * 1000,
		Open: func(uint32) partition.Rows { return target },
	})
	for _, key := range s.rows.keys {
		if err == nil {
			err = p.Add(1, []byte(key), s.rows.values[key])
		}
	}
	if err == nil {
		_, err = p.Finish()
	}
	if err != nil {
		s.t.Fatal(err)
	}
	s.rows, s.now, s.toExpand, s.hasTasks = target, s.now+downMS, nil, true
	s.lead()
}

// release ends the quarantine of a restored shard.
func (s *shard) release(mode storagev1.ReleaseMode) {
	for more := true; more; {
		c := &storagev1.ReleaseQuarantine{Mode: mode, UntilMs: s.now, Limit: quarantine.MaxReleaseStep}
		for _, span := range quarantine.NextCronRanges(s.rows, s.machine.Meta().Quarantine) {
			firstMS, lastMS, count, _, err := schedule.Pass(span.Cron, span.FromMS, span.ToMS, 1<<20)
			if err != nil {
				s.t.Fatal(err)
			}
			c.CronCounts = append(c.CronCounts,
				&storagev1.CronCount{Tenant: span.Tenant, JobId: span.JobID, FirstMs: firstMS, LastMs: lastMS, Count: count})
		}
		more = s.must(&storagev1.Command{ReleaseQuarantine: c}).More
	}
}

var releaseModes = []storagev1.ReleaseMode{
	storagev1.ReleaseMode_RELEASE_MODE_DEAD_LETTERS, storagev1.ReleaseMode_RELEASE_MODE_SKIP, storagev1.ReleaseMode_RELEASE_MODE_RUN,
}
