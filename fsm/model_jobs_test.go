package fsm

import (
	"fmt"
	"maps"
	"slices"

	"github.com/carillon-scheduler/carillon/fsm/bound"
	"github.com/carillon-scheduler/carillon/fsm/keys"
	"github.com/carillon-scheduler/carillon/fsm/quarantine"
	"github.com/carillon-scheduler/carillon/fsm/query"
	"github.com/carillon-scheduler/carillon/fsm/result"
	"github.com/carillon-scheduler/carillon/internal/api/idhash"
	"github.com/carillon-scheduler/carillon/internal/api/joboption"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// modelSettings are the settings that a job passes on to its executions.
type modelSettings struct {
	payload              string
	maxAttempts, maxLost uint32
	timeout, maxElapsed  int64
	// followsQueue means that maxAttempts is the built-in default, and not pinned.
	followsQueue               bool
	startDeadline              int64
	runTimeout, cleanupTimeout int64
	steps                      []*storagev1.Step
	atMostOnce                 bool
	hasSafeDefaults            bool
}

// withSafeDefaults returns the settings of a job with safe defaults. The model knows those only for plain jobs without a time limit.
func (s modelSettings) withSafeDefaults() modelSettings {
	s.hasSafeDefaults, s.maxElapsed, s.steps = true, 0, nil
	return s
}

// ownAttempts returns the limit of attempts while the queue has no retry policy.
func (s modelSettings) ownAttempts() uint32 {
	if s.hasSafeDefaults && s.followsQueue {
		return 20
	}
	return s.maxAttempts
}

func (s modelSettings) usesAtMostOnce() bool {
	return s.atMostOnce || slices.ContainsFunc(s.steps, (*storagev1.Step).GetAtMostOnce)
}

func (m *modelTest) drawSettings() modelSettings {
	s := modelSettings{payload: fmt.Sprint(m.next()), maxAttempts: choose[uint32](m, 1, 2, 3, 4), maxLost: choose[uint32](m, 0, 1, 2, 3)}
	if m.level >= bound.JobFeaturesLevel {
		s.timeout, s.maxElapsed = choose[int64](m, 0, 0, 10_000, 30_000, 45_000), choose[int64](m, 0, 0, 15_000, 60_000)
	}
	if m.oneIn(3) {
		s.maxAttempts, s.followsQueue = 5, m.level < bound.QueueRetryLevel || !m.oneIn(3)
	}
	s.atMostOnce = m.level >= joboption.AtMostOnce.Level && m.oneIn(8)
	if m.hasChildren {
		s.cleanupTimeout = choose[int64](m, 0, 20_000, 300_000)
	}
	if m.hasWorkflows && m.oneIn(2) {
		s.steps = m.drawSteps()
	}
	return s
}

func (s modelSettings) template() *storagev1.Template {
	var pinned uint32
	if s.maxAttempts == 5 && !s.followsQueue {
		pinned = 1
	}
	return &storagev1.Template{
		Queue: "q", Payload: []byte(s.payload), LeaseMs: modelLeaseMS, AttemptTimeoutMs: s.timeout, StartDeadlineMs: s.startDeadline, Steps: s.steps,
		RunTimeoutMs: s.runTimeout, CleanupTimeoutMs: s.cleanupTimeout, AtMostOnce: s.atMostOnce, SafeDefaults: s.hasSafeDefaults,
		Retry: &storagev1.RetryPolicy{
			MaxAttempts: s.maxAttempts, MaxLost: s.maxLost, MaxElapsedMs: s.maxElapsed, FirstDelayMs: modelBackoffMS, FactorThousandths: 2000,
			Pinned: pinned,
		},
	}
}

type modelJob struct {
	modelSettings
	id        string
	inc       uint64
	state     string
	label     string
	uniqueKey string
	catchUp   storagev1.CatchUp
	triggered bool

	// sequence is nil unless the job is in one. continues means that it leaves when it becomes a dead letter.
	sequence  *modelSequence
	movedTo   uint64 // its position, if that is not its incarnation
	continues bool

	// parent is set for a child, and hasReported once the parent has its outcome.
	parent      *modelExecution
	hasReported bool
	// isContested is set while a child takes part in a race, and isDetached once its parent no longer restricts its requeues.
	isContested, isDetached bool
	startOrder              uint64

	// A one-shot job is waiting until it fires.
	oneShot, waiting bool
	at               int64

	// A recurring job's occurrences are anchor + k*every. verdicts has the outcome of each up to the watermark.
	cron                     bool
	every, anchor, watermark int64
	verdicts                 map[int64]string
}

func (m *modelTest) jobsIn(states ...string) (jobs []*modelJob) {
	for _, id := range slices.Sorted(maps.Keys(m.jobs)) {
		if j := m.jobs[id]; slices.Contains(states, j.state) {
			jobs = append(jobs, j)
		}
	}
	return jobs
}

func (m *modelTest) existingJobs() []*modelJob { return m.jobsIn("active", "paused", "exhausted") }

// ownExecution identifies the scheduled execution of a one-shot job.
func (j *modelJob) ownExecution() keys.Identity {
	return keys.Identity{Tenant: "t", JobID: j.id, Incarnation: j.inc, Kind: storagev1.ExecutionKind_EXECUTION_KIND_SCHEDULE, NominalMS: j.at, Discriminator: ""}
}

func (m *modelTest) drawTime() int64 { return m.now + choose[int64](m, -100, 0, 5, 20, 60, 600)*1000 }

func (m *modelTest) drawInterval() int64 { return choose[int64](m, 30_000, 60_000, 90_000) }

func (m *modelTest) drawJob(id string, oneShot bool) *modelJob {
	j := &modelJob{
		modelSettings: m.drawSettings(), id: id, state: "active", label: choose(m, "x", "y"), catchUp: choose[storagev1.CatchUp](m, 1, 2, 3),
		oneShot: oneShot, waiting: oneShot, anchor: m.now, watermark: m.now, verdicts: map[int64]string{},
	}
	switch {
	case oneShot:
		j.at = m.drawTime()
	case m.oneIn(4):
		j.cron, j.every = true, modelCronMS
	default:
		j.every = m.drawInterval()
	}
	return j
}

func (j *modelJob) definition() *storagev1.CreateJob {
	c := &storagev1.CreateJob{
		Tenant: "t", JobId: j.id, Hash: []byte(j.payload), CatchUp: j.catchUp, Template: j.template(),
		Labels: []*storagev1.KeyValue{{Key: "k", Value: j.label}}, Schedule: &storagev1.Schedule{AtMs: j.at},
	}
	if j.cron {
		c.Schedule.Cron = &storagev1.Cron{Lines: []string{"not evaluated"}}
	} else if !j.oneShot {
		c.Schedule.Every = &storagev1.Every{IntervalMs: j.every}
	}
	return c
}

func createCommand(c *storagev1.CreateJob) *storagev1.Command {
	return &storagev1.Command{CreateJobs: &storagev1.CreateJobs{Items: []*storagev1.CreateJob{c}}}
}

func (m *modelTest) create() {
	j := m.drawJob(choose(m, "a1", "a2", "b1", "b2"), m.oneIn(2))
	if m.level >= bound.SafeDefaultsLevel && m.oneIn(2) {
		j.modelSettings = j.withSafeDefaults()
	}
	m.createJob(j)
}

func (m *modelTest) createJob(j *modelJob) {
	cmd := createCommand(j.definition())
	if old := m.jobs[j.id]; old != nil && old.state != "deleted" {
		m.expect(result.AlreadyExists, cmd)
		return
	}
	c := cmd.CreateJobs.Items[0]
	if c.KeyHash = m.next(); m.missesDeadline(c) {
		return
	}
	m.register(j)
	expectEqual(m, "incarnation", m.must(cmd).Items[0].Incarnation, j.inc)
	if j.cron {
		m.expand(j)
	}
	if inc, keptUntil := j.inc, m.now+bound.RecordKeptMS; m.level >= bound.CreateBeforeLevel {
		m.repeats = append(m.repeats, func() {
			if m.now < keptUntil {
				expectEqual(m, "repeated incarnation", m.must(cmd).Items[0].Incarnation, inc)
			}
		})
	}
}

// missesDeadline may give a new create a deadline. If that has passed, it applies the create, which must be refused.
func (m *modelTest) missesDeadline(c *storagev1.CreateJob) bool {
	c.CreateBeforeMs = choose(m, 0, 0, 0, 0, 0, m.now+1, m.now+1, m.now)
	if c.CreateBeforeMs != m.now || m.level < bound.CreateBeforeLevel {
		return false
	}
	expectEqual(m, "refused field", m.expect(result.FailedPrecondition, createCommand(c)).Items[0].Refusal.Field, "create_before")
	return true
}

func (m *modelTest) register(j *modelJob) {
	m.incarnation++
	j.inc, m.jobs[j.id] = m.incarnation, j
}

// createKeyed predicts that a unique key returns its job until that has finished, and that a debounce key replaces its job until
// that has started.
func (m *modelTest) createKeyed() {
	key := choose(m, "u1", "u1", "u2", "d1", "d1", "d2")
	isUnique := key[0] == 'u'
	if old := m.keys[key]; old != nil && old.state == "active" && m.oneIn(5) {
		m.pause(old)
	}
	j := m.drawJob("{"+key+"}", true)
	c := j.definition()
	if c.IdempotencyKey = j.payload; isUnique {
		c.UniqueKey, j.uniqueKey = key, key
		c.JobId = idhash.KeyPrefix(j.id, c.Template.Queue, key, "")
	} else {
		c.DebounceKey = key
	}
	if m.missesDeadline(c) {
		return
	}
	item := m.must(createCommand(c)).Items[0]
	j.id = item.JobID
	want := storagev1.CreateOutcome_CREATE_OUTCOME_CREATED
	var replaced *modelExecution
	switch old := m.keys[key]; {
	case isUnique && m.holderOf(key) != nil:
		j, want = m.holderOf(key), storagev1.CreateOutcome_CREATE_OUTCOME_EXISTS
	case old == nil || old.state == "deleted":
	case !isUnique && old.waiting:
		old.modelSettings, old.at, old.label, old.catchUp = j.modelSettings, j.at, j.label, j.catchUp
		j, want = old, storagev1.CreateOutcome_CREATE_OUTCOME_REPLACED
	case !isUnique && m.execution(old.ownExecution()).isUnstarted():
		replaced = m.execution(old.ownExecution())
		replaced.stop()
		j.state, want = old.state, storagev1.CreateOutcome_CREATE_OUTCOME_REPLACED
	}
	expectEqual(m, "outcome of the create", item.Create, want)
	if j.inc == 0 {
		expectEqual(m, "earlier job with the new id", m.jobs[j.id], nil)
		m.register(j)
		m.keys[key] = j
	}
	if replaced != nil {
		m.passOnSignals(replaced, j)
	}
	expectEqual(m, "receipt", fmt.Sprint(item.JobID, item.Incarnation, item.FirstMS), fmt.Sprint(j.id, j.inc, j.at))
	item.Duplicate = true
	m.repeats = append(m.repeats, func() { expectEqual(m, "repeated receipt", m.must(createCommand(c)).Items[0], item) })
}

// holderOf returns the unfinished job that has a unique key, or nil.
func (m *modelTest) holderOf(key string) *modelJob {
	for _, j := range []*modelJob{m.keys[key], m.revived[key]} {
		if j != nil && j.state != "deleted" && (j.waiting || m.execution(j.ownExecution()).isLive()) {
			return j
		}
	}
	return nil
}

// redefine puts a job with other settings. Of its existing executions, only that of a one-shot job can take them.
func (m *modelTest) redefine(j *modelJob) {
	if j.id[0] == '{' {
		return
	}
	changed := *j
	changed.modelSettings = m.drawSettings()
	if j.hasSafeDefaults {
		changed.modelSettings = changed.withSafeDefaults()
	}
	cmd := &storagev1.Command{PutJob: &storagev1.PutJob{Job: changed.definition()}}
	if m.queueAttempts == 0 && changed.ownAttempts() == j.ownAttempts() && changed.maxLost == j.maxLost &&
		changed.maxElapsed == j.maxElapsed {
		changed.followsQueue = j.followsQueue // while the queue has no policy, a pin alone is no change
	}
	if dead := m.updatableDeadLetter(j); dead != nil && (len(dead.steps) > 0) == (len(changed.steps) > 0) {
		dead.isUpdated = true
	} else if j.oneShot && !j.waiting {
		e := m.execution(j.ownExecution())
		if m.level < bound.JobFeaturesLevel || !e.isUnstarted() {
			m.expect(result.FailedPrecondition, cmd)
			return
		}
		if e.modelSettings = changed.modelSettings; e.state == "running" {
			m.updateUnclaimedRun(e)
		}
	}
	*j = changed
	expectEqual(m, "outcome of the put", m.must(cmd).Put, storagev1.PutOutcome_PUT_OUTCOME_CHANGED)
}

func setState(j *modelJob, s storagev1.JobState) *storagev1.Command {
	return &storagev1.Command{UpdateJob: &storagev1.UpdateJob{Tenant: "t", JobId: j.id, Fields: []string{"state"}, State: s}}
}

// hasLive reports whether any job with j's id has an execution that has not ended.
func (m *modelTest) hasLive(j *modelJob) bool {
	return slices.ContainsFunc(m.executions, func(e *modelExecution) bool { return e.job.id == j.id && e.isLive() })
}

func (m *modelTest) pause(j *modelJob) {
	hasWork := !j.oneShot || j.waiting || m.hasLive(j)
	if m.expect(okIf(hasWork), setState(j, storagev1.JobState_JOB_STATE_PAUSED)); hasWork {
		j.state = "paused"
	}
}

func (m *modelTest) resume(j *modelJob) {
	j.state = "active"
	m.finishTask(m.must(setState(j, storagev1.JobState_JOB_STATE_ACTIVE)).Task)
	m.followEarlyExpiries()
	if j.oneShot {
		return
	}
	if j.catchUp != storagev1.CatchUp_CATCH_UP_LATEST {
		if j.catchUp == storagev1.CatchUp_CATCH_UP_NONE {
			m.decide(j, func(int64) bool { return true })
		}
		return
	}
	// All instants of the pause but the newest are decided now; that one fires with the next advance.
	j.skipUpTo(m.now - j.every)
}

// delete deletes a job. Sometimes its leases are newer than the hints, and only their next heartbeats stop them.
func (m *modelTest) delete(j *modelJob) {
	hints, _ := query.LiveExecutionKeys(m.s, "t", j.id, bound.MaxBatch)
	missesLeases := m.level >= bound.RecoveryLevel && !quarantine.Active(m.s) && m.oneIn(2)
	hints = slices.DeleteFunc(hints, func(key []byte) bool { return missesLeases && key[0] == keys.KindLeased })
	remove := &storagev1.DeleteJob{Tenant: "t", JobId: j.id, Hints: hints}
	if m.level >= bound.SafeDefaultsLevel && m.oneIn(2) {
		m.expect(result.NotFound, &storagev1.Command{DeleteJob: &storagev1.DeleteJob{Tenant: "t", JobId: j.id, Incarnation: j.inc + 1}})
		remove.Incarnation = j.inc
	}
	m.must(&storagev1.Command{DeleteJob: remove})
	m.deleted(j)
	for _, e := range m.executionsIn("leased") {
		if missesLeases && e.job == j {
			m.heartbeat(e)
		}
	}
}

func (m *modelTest) deleted(j *modelJob) {
	if j.state = "deleted"; j.waiting {
		m.endWait(j)
	}
	for _, e := range m.executions {
		if e.job == j {
			e.stop()
		}
	}
}

// endWait returns the execution of a waiting one-shot job, which becomes ready.
func (m *modelTest) endWait(j *modelJob) *modelExecution {
	j.waiting = false
	return m.add(j, j.ownExecution())
}

func (m *modelTest) trigger(j *modelJob) {
	key := fmt.Sprint("k", m.next())
	cmd := &storagev1.Command{TriggerJob: &storagev1.TriggerJob{Tenant: "t", JobId: j.id, Discriminator: key, Hash: []byte{1}}}
	if e := m.execution(j.ownExecution()); j.sequence != nil || e != nil && (e.isLive() || e.state == "purged") {
		m.expect(result.FailedPrecondition, cmd)
		return
	}
	m.must(cmd)
	j.triggered = true
	m.start(j, storagev1.ExecutionKind_EXECUTION_KIND_TRIGGER, m.now, key)
}
