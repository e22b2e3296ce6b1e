package fsm

import (
	"cmp"
	"fmt"
	"maps"
	"slices"

	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// A pause of a queue, of a tenant or by a label rule is one settings row, which is
// consulted when a job fires and when an execution is claimed. It is in effect from
// the entry that stores it until the entry that replaces it or fires its end timer.
// Whether it is in effect is thus replicated state, not a comparison with a clock that
// another leader might read differently.

// releasePrefixOfID starts the ids of the tasks that release work after such a pause
// ends.
const releasePrefixOfID = "release~"

// The scope of a pause, as used in the keys of settings and of pause timers.
const (
	ofQueue  = 'q'
	ofTenant = 't'
	ofRule   = 'p'
)

// pause is the pause described by one settings row.
type pause struct {
	of      byte
	name    string
	version uint64
	// tenant restricts the pause to one tenant's jobs. Empty means all tenants.
	tenant string
	holds  bool
	// queue and labels restrict it further.
	queue  string
	labels []*storagev1.LabelSelector
	// untilMS is when the pause ends automatically, or 0.
	untilMS int64
	resume  storagev1.CatchUp
}

func pauseOfQueue(q *storagev1.QueueSettings) pause {
	p := pauseOf(q.GetPause(), QueuePaused(q))
	p.of, p.name, p.version, p.queue = ofQueue, q.GetName(), q.GetVersion(), q.GetName()
	return p
}

func pauseOfTenant(t *storagev1.TenantSettings) pause {
	p := pauseOf(t.GetPause(), TenantPaused(t))
	p.of, p.name, p.version, p.tenant = ofTenant, t.GetName(), t.GetVersion(), t.GetName()
	return p
}

func pauseOfRule(r *storagev1.PauseRule) pause {
	p := pauseOf(r.GetPause(), rulePauses(r))
	p.of, p.name, p.version, p.tenant, p.labels = ofRule, r.GetId(), r.GetVersion(), r.GetTenant(), r.GetLabels()
	return p
}

func pauseOf(p *storagev1.Pause, holds bool) pause {
	return pause{holds: holds, untilMS: p.GetUntilMs(), resume: p.GetResume()}
}

// QueuePaused reports whether a shard's row of a queue's settings, nil if there is none, pauses the queue.
func QueuePaused(q *storagev1.QueueSettings) bool {
	return q.GetPaused() && !q.GetDeleted() && !q.GetPause().GetOver()
}

// TenantPaused is QueuePaused for a tenant.
func TenantPaused(t *storagev1.TenantSettings) bool {
	return t.GetPaused() && !t.GetDeleted() && !t.GetPause().GetOver()
}

func rulePauses(r *storagev1.PauseRule) bool {
	return r != nil && !r.Deleted && !r.GetPause().GetOver()
}

// String names what is paused, for events and ids of tasks.
func (p *pause) String() string {
	switch p.of {
	case ofQueue:
		return "queue:" + p.name
	case ofTenant:
		return "tenant:" + p.name
	default:
		return "rule:" + p.name
	}
}

// timerKey returns the key of the pause's end timer, or nil.
func (p *pause) timerKey() []byte {
	if !p.holds || p.untilMS == 0 {
		return nil
	}
	return timerPauseKey(p.untilMS, p.of, p.name)
}

// paused reports whether e's queue or tenant is paused.
func (m *Machine) paused(e *storagev1.Execution) bool {
	return QueuePaused(m.queues[e.Template.GetQueue()]) || TenantPaused(m.tenants[e.Tenant])
}

// stopped reports whether any pause, its own or an indirect one, stops a recurring
// job. None of its occurrences are decided meanwhile.
func (m *Machine) stopped(tenant string, j *storagev1.Job) bool {
	return j.State == storagev1.JobState_JOB_STATE_PAUSED || m.pausedIndirectly(tenant, j)
}

// pausedIndirectly reports whether the pause of its queue, its tenant or a rule stops
// a recurring job.
func (m *Machine) pausedIndirectly(tenant string, j *storagev1.Job) bool {
	return QueuePaused(m.queues[j.Template.GetQueue()]) || TenantPaused(m.tenants[tenant]) || m.pausedByRule(tenant, j.Labels)
}

// lastRule returns the catch-up policy of the most recently ended indirect pause of
// the job whose release task is unfinished. Unspecified means the job's own policy.
func (m *Machine) lastRule(tenant string, j *storagev1.Job) storagev1.CatchUp {
	for _, t := range m.releases {
		if releases(t, tenant, j) {
			return t.Resume
		}
	}
	return storagev1.CatchUp_CATCH_UP_UNSPECIFIED
}

// releases reports whether a release task covers a job.
func releases(t *storagev1.Task, tenant string, j *storagev1.Job) bool {
	f := t.Filter
	return (f.GetTenant() == "" || f.GetTenant() == tenant) && (f.GetQueue() == "" || f.GetQueue() == j.Template.GetQueue()) &&
		matchesAll(f.GetLabels(), j.Labels)
}

// pausedByRule reports whether a rule stops the jobs of a tenant that have these labels.
func (m *Machine) pausedByRule(tenant string, labels []*storagev1.KeyValue) bool {
	return slices.ContainsFunc(m.holding, func(r *storagev1.PauseRule) bool { return ruleMatches(r, tenant, labels) })
}

// Stops determines which queue, tenant and rule pauses stop a tenant's jobs. It reads
// each settings row once, and is valid as long as its Reader is.
type Stops struct {
	r      Reader
	tenant string
	// paused caches, by name, whether a queue is paused.
	paused map[string]bool
	ofAll  []string
	rules  []*storagev1.PauseRule
}

// NewStops reads the tenant's settings and the rules.
func NewStops(r Reader, tenant string) *Stops {
	s := &Stops{r: r, tenant: tenant, paused: map[string]bool{}}
	if t := ReadTenant(r, tenant); TenantPaused(t) {
		stop := pauseOfTenant(t)
		s.ofAll = append(s.ofAll, stop.String())
	}
	ScanPauseRules(r, func(rule *storagev1.PauseRule) {
		if rulePauses(rule) {
			s.rules = append(s.rules, rule)
		}
	})
	return s
}

// Of lists the pauses that stop a job, in the order queue:NAME, tenant:NAME, rule:ID.
func (s *Stops) Of(j *storagev1.Job) (by []string) {
	queue := eventQueue(j)
	paused, known := s.paused[queue]
	if !known {
		paused = QueuePaused(ReadQueue(s.r, queue))
		s.paused[queue] = paused
	}
	if paused {
		by = append(by, (&pause{of: ofQueue, name: queue}).String())
	}
	by = append(by, s.ofAll...)
	for _, rule := range s.rules {
		if ruleMatches(rule, s.tenant, j.Labels) {
			stop := pauseOfRule(rule)
			by = append(by, stop.String())
		}
	}
	return by
}

// ruledExecution reports whether a pause rule matches the current labels of e's job.
// It reads the job's row only if a rule applies to the tenant.
func (a *apply) ruledExecution(e *storagev1.Execution) bool {
	if !slices.ContainsFunc(a.m.holding, func(r *storagev1.PauseRule) bool { return r.Tenant == "" || r.Tenant == e.Tenant }) {
		return false
	}
	j := a.jobOf(e)
	return j != nil && a.m.pausedByRule(e.Tenant, j.Labels)
}

func ruleMatches(r *storagev1.PauseRule, tenant string, labels []*storagev1.KeyValue) bool {
	return (r.Tenant == "" || r.Tenant == tenant) && matchesAll(r.Labels, labels)
}

func matchesAll(selectors []*storagev1.LabelSelector, labels []*storagev1.KeyValue) bool {
	for _, want := range selectors {
		if !hasLabel(labels, want.Key, want.Value, want.AnyValue) {
			return false
		}
	}
	return true
}

// hasLabel reports whether one of the labels has the key and, unless any will do, the value.
func hasLabel(labels []*storagev1.KeyValue, key, value string, anyValue bool) bool {
	return slices.ContainsFunc(labels, func(l *storagev1.KeyValue) bool {
		return l.Key == key && (anyValue || l.Value == value)
	})
}

// putPauseRule stores a rule unless a newer version is stored. A deleted rule stays as
// a tombstone, so that an older version cannot bring it back.
func (a *apply) putPauseRule(r *storagev1.PauseRule) Result {
	switch {
	case r.Id == "" || !isName(r.Id):
		return Result{Refusal: refuseField("id", "malformed")}
	case r.Tenant != "" && !isID(r.Tenant):
		return Result{Refusal: refuseField("tenant", "malformed")}
	case len(r.Labels) > maxSelectors:
		return Result{Refusal: refuseField("labels", "more than %d", maxSelectors)}
	case len(r.Reason) > maxErrorBytes:
		return Result{Refusal: refuseField("reason", "more than %d bytes", maxErrorBytes)}
	}
	for _, l := range r.Labels {
		if len(l.Key) > maxNameBytes || len(l.Value) > maxNameBytes {
			return Result{Refusal: refuseField("labels", "a key or value of more than %d bytes", maxNameBytes)}
		}
	}
	if refusal := validPause(r.Pause); refusal != nil {
		return Result{Refusal: refusal}
	}
	old := a.m.rules[r.Id]
	if old.GetVersion() >= r.Version {
		return Result{}
	}
	a.s.Set(a.m.keepSetting(setting{rule: r}))
	a.m.findHolding()
	before, after := pauseOfRule(old), pauseOfRule(a.m.rules[r.Id])
	if before.holds && after.holds {
		// The rule was deleted and recreated, and the shard sees both changes at once.
		// Release what only the old rule stopped.
		a.pauseChanged(before, pause{resume: before.resume})
		before.holds = false
	}
	return a.pauseChanged(before, after)
}

// findHolding recomputes the rules that are in effect, in id order.
func (m *Machine) findHolding() {
	m.holding = m.holding[:0]
	for _, id := range slices.Sorted(maps.Keys(m.rules)) {
		if r := m.rules[id]; rulePauses(r) {
			m.holding = append(m.holding, r)
		}
	}
}

func validPause(p *storagev1.Pause) *Refusal {
	switch {
	case p == nil:
		return nil
	case p.UntilMs != 0 && !isInstant(p.UntilMs):
		return refuseField("until", "out of range")
	case len(p.By) > maxNameBytes:
		return refuseField("paused_by", "more than %d bytes", maxNameBytes)
	case p.Resume < storagev1.CatchUp_CATCH_UP_UNSPECIFIED || p.Resume > storagev1.CatchUp_CATCH_UP_ALL:
		return refuseField("resume_rule", "unknown")
	case p.Over:
		return refuseField("pause", "a request must not set the over field")
	default:
		return nil
	}
}

// pauseChanged applies the consequences of a changed settings row. It updates the
// pause's end timer and, if the pause has ended, starts a release task.
func (a *apply) pauseChanged(before, after pause) Result {
	a.effects.SettingsChanged = true
	if key := before.timerKey(); key != nil {
		a.dropTimer(key)
	}
	if key := after.timerKey(); key != nil {
		a.putTimer(after.untilMS, key, []byte{}, TimerPauseEnd, "")
	}
	switch {
	case after.holds && !before.holds:
		a.emitPause(storagev1.EventType_EVENT_TYPE_PAUSE_BEGAN, &after)
	case before.holds && !after.holds:
		a.emitPause(storagev1.EventType_EVENT_TYPE_PAUSE_ENDED, &before)
		return Result{Task: a.startRelease(&before, after.resume)}
	}
	return Result{}
}

func (a *apply) emitPause(t storagev1.EventType, p *pause) {
	ev := a.newEvent(t, p.tenant, "", 0, p.version)
	ev.Subject, ev.Queue = p.String(), p.queue
}

// firePauseEnd ends a pause whose time has come.
func (a *apply) firePauseEnd(t *dueTimer) {
	a.work++
	a.s.Delete(t.key)
	s := a.m.setting(t.of, t.name)
	before := s.pause()
	if !before.holds || before.untilMS != t.atMS {
		panic(corrupt(t.key))
	}
	s.storedPause().Over = true
	a.s.Set(settingsKey(t.of, t.name), s.encode())
	if t.of == ofRule {
		a.m.findHolding()
	}
	a.pauseChanged(before, s.pause())
}

// startRelease starts a task that releases what a pause stopped. It returns nil if
// nothing in the shard is held or parked.
func (a *apply) startRelease(p *pause, rule storagev1.CatchUp) *storagev1.Task {
	if a.meta.Parked == 0 && a.meta.Held == 0 {
		return nil
	}
	return a.beginRelease(p.releaseTask(cmp.Or(rule, p.resume), a.meta.ClockMs))
}

// releaseTask returns a new task that releases what p stopped.
func (p *pause) releaseTask(resume storagev1.CatchUp, nowMS int64) *storagev1.Task {
	return &storagev1.Task{
		Id: fmt.Sprintf("%s%s~%d", releasePrefixOfID, p, p.version), Kind: storagev1.TaskKind_TASK_KIND_RELEASE,
		Filter: &storagev1.Filter{Tenant: p.tenant, Queue: p.queue, Labels: p.labels}, Resume: resume, CreatedMs: nowMS, UpdatedMs: nowMS,
	}
}

// beginRelease starts t as the release task of the pause that ended last, and returns it.
func (a *apply) beginRelease(t *storagev1.Task) *storagev1.Task {
	t.EndedOrder = 1
	if len(a.m.releases) > 0 {
		t.EndedOrder += a.m.releases[0].EndedOrder
	}
	a.m.releases = slices.Insert(a.m.releases, 0, t.CloneVT())
	return a.beginTask(t)
}
