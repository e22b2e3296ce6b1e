package fsm

import (
	"cmp"
	"slices"

	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

func (m *Machine) loadSettings(r Reader) {
	scanKind(r, KindSettings, func(key, value []byte) bool {
		k := readKey(key, KindSettings)
		_, name := k.byte(), k.name()
		s, ok := decodeSetting(key, value)
		if !ok || !k.end() {
			panic(corrupt(key))
		}
		m.cacheSetting(name, s)
		return true
	})
	m.findHolding()
	eachRow(r, append([]byte{KindTask}, releasePrefixOfID...), func(t *storagev1.Task) {
		if isRelease(t) {
			m.releases = append(m.releases, t)
		}
	})
	slices.SortFunc(m.releases, func(x, y *storagev1.Task) int { return cmp.Compare(y.EndedOrder, x.EndedOrder) })
}

// isRelease reports whether t is an unfinished release task of a queue, tenant or rule
// pause.
func isRelease(t *storagev1.Task) bool {
	return t.Kind == storagev1.TaskKind_TASK_KIND_RELEASE && t.Filter.GetJobId() == "" && !t.Finished
}

// putQueue stores a queue's settings unless a newer version is stored.
func (a *apply) putQueue(q *storagev1.QueueSettings) Result {
	if q.Name == "" || !isName(q.Name) {
		return Result{Refusal: refuseField("name", "malformed queue name")}
	}
	if r := validPause(q.Pause); r != nil {
		return Result{Refusal: r}
	}
	old := a.m.queues[q.Name]
	if old != nil && old.Version >= q.Version {
		return Result{}
	}
	a.s.Set(a.m.keepSetting(setting{queue: q}))
	a.m.countLimits()
	return a.pauseChanged(pauseOfQueue(old), pauseOfQueue(a.m.queues[q.Name]))
}

// putTenant stores a tenant's settings unless a newer version is stored.
func (a *apply) putTenant(t *storagev1.TenantSettings) Result {
	if !isID(t.Name) {
		return Result{Refusal: refuseField("name", "malformed tenant name")}
	}
	if r := validPause(t.Pause); r != nil {
		return Result{Refusal: r}
	}
	old := a.m.tenants[t.Name]
	if old != nil && old.Version >= t.Version {
		return Result{}
	}
	key, value := a.m.keepSetting(setting{tenant: t})
	kept := a.m.tenants[t.Name]
	a.m.countLimits()
	a.meterTenant(kept)
	a.s.Set(key, value)
	return a.pauseChanged(pauseOfTenant(old), pauseOfTenant(kept))
}

// tenantGone reports whether a tenant was deleted, or is being deleted.
func (m *Machine) tenantGone(tenant string) bool {
	t := m.tenants[tenant]
	return t.GetDeleting() || t.GetDeleted()
}

// retention is how long an ended execution with a template is kept.
func (m *Machine) retention(tenant string, t *storagev1.Template) int64 {
	return RetentionMS(t, m.queues[t.GetQueue()], m.tenants[tenant])
}

// RetentionMS returns how long history is kept: the job's retention, else its queue's, else
// its tenant's, else the default. Any argument may be nil.
func RetentionMS(t *storagev1.Template, q *storagev1.QueueSettings, tenant *storagev1.TenantSettings) int64 {
	for _, ms := range [...]int64{t.GetRetentionMs(), q.GetRetentionMs(), tenant.GetRetentionMs()} {
		if ms > 0 {
			return min(ms, maxRetentionMS)
		}
	}
	return defaultRetentionMS
}

func (m *Machine) deadRetention(e *storagev1.Execution) int64 {
	if ms := m.queues[e.Template.GetQueue()].GetDeadRetentionMs(); ms > 0 {
		return min(ms, maxDurationMS)
	}
	return defaultDeadRetentionMS
}

// stop is a job's stop marker. It makes the job's live executions be held or cancelled
// when they are next touched.
type stop struct {
	paused bool
	// deletedTo is the last incarnation that was deleted; 0: none.
	deletedTo uint64
}

func (s stop) encode() []byte {
	state := byte(storagev1.JobState_JOB_STATE_ACTIVE)
	if s.paused {
		state = byte(storagev1.JobState_JOB_STATE_PAUSED)
	}
	return append([]byte{state}, encodeU64(s.deletedTo)...)
}

func decodeStop(b []byte) (stop, bool) {
	if len(b) != 9 {
		return stop{}, false
	}
	to, ok := decodeU64(b[1:])
	return stop{paused: b[0] == byte(storagev1.JobState_JOB_STATE_PAUSED), deletedTo: to}, ok
}

// setStop writes or removes a job's marker.
func (a *apply) setStop(name jobName, s stop) {
	if s == (stop{}) {
		if _, ok := a.m.stops[name]; ok {
			a.s.Delete(StopKey(name.tenant, name.jobID))
			delete(a.m.stops, name)
		}
		return
	}
	key := StopKey(name.tenant, name.jobID)
	k := readKey(key, KindStop)
	a.m.stops[jobName{k.name(), k.name()}] = s
	a.s.Set(key, s.encode())
}

// stopOf returns JOB_STATE_DELETED if e must be cancelled, JOB_STATE_PAUSED if it must
// be held, and otherwise unspecified.
func (m *Machine) stopOf(e *storagev1.Execution) storagev1.JobState {
	if m.tenantGone(e.Tenant) {
		return storagev1.JobState_JOB_STATE_DELETED
	}
	if len(m.stops) == 0 {
		return storagev1.JobState_JOB_STATE_UNSPECIFIED
	}
	s := m.stops[jobName{e.Tenant, e.JobId}]
	switch {
	case e.Incarnation <= s.deletedTo:
		return storagev1.JobState_JOB_STATE_DELETED
	case s.paused:
		return storagev1.JobState_JOB_STATE_PAUSED
	default:
		return storagev1.JobState_JOB_STATE_UNSPECIFIED
	}
}

// setting is a decoded settings row. At most one field is set.
type setting struct {
	queue  *storagev1.QueueSettings
	tenant *storagev1.TenantSettings
	rule   *storagev1.PauseRule
}

// decodeSetting decodes a settings row. It does not compare the names in the key and the value.
func decodeSetting(key, value []byte) (s setting, ok bool) {
	switch k := readKey(key, KindSettings); k.byte() {
	case ofQueue:
		s.queue = &storagev1.QueueSettings{}
		ok = s.queue.UnmarshalVT(value) == nil
	case ofTenant:
		s.tenant = &storagev1.TenantSettings{}
		ok = s.tenant.UnmarshalVT(value) == nil
	case ofRule:
		s.rule = &storagev1.PauseRule{}
		ok = s.rule.UnmarshalVT(value) == nil
	}
	return s, ok
}

// encode returns the row's value.
func (s setting) encode() []byte {
	switch {
	case s.queue != nil:
		return mustEncode(s.queue.MarshalVT())
	case s.tenant != nil:
		return mustEncode(s.tenant.MarshalVT())
	default:
		return mustEncode(s.rule.MarshalVT())
	}
}

// pause returns the row's pause, which need not be in effect.
func (s setting) pause() pause {
	switch {
	case s.queue != nil:
		return pauseOfQueue(s.queue)
	case s.tenant != nil:
		return pauseOfTenant(s.tenant)
	default:
		return pauseOfRule(s.rule)
	}
}

// storedPause returns the details of the row's pause, or nil.
func (s setting) storedPause() *storagev1.Pause {
	return cmp.Or(s.queue.GetPause(), s.tenant.GetPause(), s.rule.GetPause())
}

// setting returns the cached row of a queue, tenant or rule. It is empty if there is none.
func (m *Machine) setting(of byte, name string) setting {
	switch of {
	case ofQueue:
		return setting{queue: m.queues[name]}
	case ofTenant:
		return setting{tenant: m.tenants[name]}
	default:
		return setting{rule: m.rules[name]}
	}
}

// cacheSetting caches a row. A rule takes effect with the next call of findHolding.
func (m *Machine) cacheSetting(name string, s setting) {
	switch {
	case s.queue != nil:
		m.queues[name] = s.queue
	case s.tenant != nil:
		m.tenants[name] = s.tenant
	default:
		m.rules[name] = s.rule
	}
}

// keepSetting caches a copy of a row that shares no memory with the log entry, and returns
// the row's key and value.
func (m *Machine) keepSetting(s setting) (key, value []byte) {
	p := s.pause()
	key, value = settingsKey(p.of, p.name), s.encode()
	kept, ok := decodeSetting(key, value)
	if !ok {
		panic(corrupt(key))
	}
	m.cacheSetting(kept.pause().name, kept)
	return key, value
}
