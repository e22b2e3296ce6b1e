package sim

import (
	"fmt"

	"github.com/carillon-scheduler/carillon/fsm"

	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// model is an independent record of what the committed entries did. It sees each log index once, from the first replica to
// apply it, and knows nothing of rows or timers.
type model struct {
	c      *cluster
	shards map[uint32]*shardModel
	// accepted are jobs whose creation was acknowledged, with their incarnations, in the order of their acknowledgement.
	accepted []acceptedJob
	limits   modelLimits
}

type acceptedJob struct {
	job
	incarnation uint64
}

type shardModel struct {
	// index and term are those of the last applied entry.
	index, term uint64
	// since is the timestamp at which the latest leadership began, fencing is the last fencing token issued, and offset is the
	// offset of the next event record.
	since   int64
	fencing uint64
	offset  uint64
	jobs    map[string]uint64
	series  map[string]*series
	// executions is keyed by identity, and leases by fencing token.
	executions map[fsm.Identity]*execution
	leases     map[uint64]*lease
	limits     shardLimits
	// standstills lists the stalls of the shard's leaders.
	standstills []standstill
}

// standstill records a stall of the leader of a term. The leader resumed at resumedMS, and the grace period for its leases
// lasts until untilMS at most. Both are read from that node's clock.
type standstill struct {
	term               uint64
	resumedMS, untilMS int64
}

type execution struct {
	// token is the fencing token of the live lease, or 0 if there is none. ended is the final event, or 0 if there is none
	// yet.
	token uint64
	ended storagev1.EventType
	due   bool
}

type lease struct {
	deadline, length int64
	claimID          string
	limited
}

func newModel(c *cluster) model {
	m := model{c: c, shards: map[uint32]*shardModel{}, limits: modelLimits{paces: map[paceName]*pace{}}}
	for _, shard := range c.shardIDs() {
		m.shards[shard] = &shardModel{
			jobs: map[string]uint64{}, series: map[string]*series{}, executions: map[fsm.Identity]*execution{}, leases: map[uint64]*lease{},
			limits: shardLimits{running: map[keyName]int{}},
		}
	}
	return m
}

// stoodStill records that a node has resumed after a stall of the given length. The model does not trust what log entries say
// about the stall. A step of the node's clock may shorten the measured stall, and another may shorten the grace period after
// it, so the model allows for two.
func (m *model) stoodStill(n *node, length int64) {
	const step = 2*clockLimit + millisecond
	if length-step < second {
		return
	}
	for shard, l := range n.leaderships {
		m.c.count(LeaderStoodStill)
		s := m.shards[shard]
		s.standstills = append(s.standstills, standstill{l.term, n.clockMS(), n.clockMS() + (length-2*step)/millisecond})
	}
}

// entry is one log entry as the model processes it.
type entry struct {
	c       *cluster
	shard   uint32
	s       *shardModel
	term    uint64
	stampMS int64
	// tokens holds the fencing tokens of its completions.
	tokens map[uint64]bool
	// given holds the schedules that its commands assigned to jobs.
	given map[jobVersion]*storagev1.Schedule
}

// applied updates the model with an applied entry, unless another replica has already reported it.
func (m *model) applied(by *machine, rows fsm.Reader, index uint64, e *storagev1.Entry, results []fsm.Result) {
	s := m.shards[by.shard]
	if index <= s.index {
		return
	}
	s.index, s.term = index, max(s.term, e.Term)
	in := entry{
		c: m.c, shard: by.shard, s: s, term: e.Term, stampMS: e.StampMs,
		tokens: map[uint64]bool{}, given: map[jobVersion]*storagev1.Schedule{},
	}
	for i, cmd := range e.Commands {
		if cmd.LeaderStart != nil && results[i].Refusal == nil {
			s.since = e.StampMs
		}
		if results[i].Refusal == nil {
			in.limit(cmd)
		}
		in.granted(results[i].Leases)
		in.stopped(e, rows, results[i].Leases)
		in.schedules(cmd, e.StampMs, results[i])
		for k, h := range cmd.GetHeartbeats().GetItems() {
			in.extended(h, results[i].Items[k])
		}
		for _, item := range cmd.GetCompletions().GetItems() {
			in.tokens[item.Fencing] = true
		}
	}
	fsm.Events(rows, s.offset, func(offset uint64, record *storagev1.EventRecord) bool {
		if record.Index != index {
			m.c.fail("shard %d: event record %d is of entry %d, read at %d", by.shard, offset, record.Index, index)
		}
		s.offset = offset + 1
		for _, ev := range record.Events {
			in.event(ev)
		}
		return true
	})
	in.answered(e, results)
}

// granted records new leases with their deadlines and durations.
func (in *entry) granted(leases []*storagev1.Execution) {
	for _, e := range leases {
		in.s.leases[e.Fencing] = &lease{deadline: e.DeadlineMs, length: e.LeaseLengthMs, claimID: e.ClaimId, limited: in.limited(e)}
		in.c.claims.grant(e.ClaimId, leaseID{in.shard, e.Fencing})
	}
}

// stopped checks S5: no execution is leased while its queue, tenant or job is paused. It skips entries that may pause or
// resume something, because their leases may have been granted before or after the change.
func (in *entry) stopped(e *storagev1.Entry, rows fsm.Reader, leases []*storagev1.Execution) {
	for _, cmd := range e.Commands {
		if cmd.PutQueue != nil || cmd.PutTenant != nil || cmd.UpdateJob != nil {
			return
		}
	}
	for _, x := range leases {
		j := fsm.ReadJob(rows, x.Tenant, x.JobId)
		isPaused := j != nil && j.Incarnation == x.Incarnation && j.State == storagev1.JobState_JOB_STATE_PAUSED
		if isPaused || fsm.QueuePaused(fsm.ReadQueue(rows, x.Template.GetQueue())) || fsm.TenantPaused(fsm.ReadTenant(rows, x.Tenant)) {
			in.c.fail("S5: shard %d: %s is leased under %d, and is paused", in.shard, fsm.ExecutionID(x), x.Fencing)
		}
	}
}

func (in *entry) extended(h *storagev1.Heartbeat, item fsm.Item) {
	l := in.s.leases[h.Fencing]
	if item.Refusal != nil {
		return
	}
	if l == nil {
		in.c.fail("S2: shard %d: a heartbeat under token %d, which is not live, was accepted", in.shard, h.Fencing)
		return
	}
	l.deadline = max(l.deadline, item.DeadlineMS)
}

func identityOf(ev *storagev1.Event) fsm.Identity {
	return fsm.Identity{
		Tenant: ev.Tenant, JobID: ev.JobId, Incarnation: ev.Incarnation, Kind: ev.Kind, NominalMS: ev.NominalMs,
		Discriminator: ev.Discriminator,
	}
}

// event updates the model with one event.
func (in *entry) event(ev *storagev1.Event) {
	in.changed(ev)
	switch ev.Type {
	case storagev1.EventType_EVENT_TYPE_JOB_CREATED:
		in.s.jobs[ev.JobId] = ev.Incarnation
		return
	case storagev1.EventType_EVENT_TYPE_READY, storagev1.EventType_EVENT_TYPE_HELD, storagev1.EventType_EVENT_TYPE_LEASED,
		storagev1.EventType_EVENT_TYPE_RETRYING, storagev1.EventType_EVENT_TYPE_SNOOZED,
		storagev1.EventType_EVENT_TYPE_RELEASED, storagev1.EventType_EVENT_TYPE_LOST:
	case storagev1.EventType_EVENT_TYPE_SUCCEEDED, storagev1.EventType_EVENT_TYPE_DEAD,
		storagev1.EventType_EVENT_TYPE_CANCELLED, storagev1.EventType_EVENT_TYPE_EXPIRED, storagev1.EventType_EVENT_TYPE_SKIPPED:
		if ev.Count > 0 {
			in.passed(ev) // a range of occurrences without executions
			return
		}
	default:
		return
	}
	id := identityOf(ev)
	x := in.s.executions[id]
	if x == nil {
		x = &execution{}
		in.s.executions[id] = x
		in.accepted(id)
		in.c.note(uint64(in.shard), uint64(id.NominalMS), uint64(ev.Type))
	}
	in.transition(id, x, ev)
}

// transition checks S1 and S2: the event is allowed in the execution's current state.
func (in *entry) transition(id fsm.Identity, x *execution, ev *storagev1.Event) {
	if x.ended != 0 {
		in.c.fail("S1: shard %d: %s after %s of %s", in.shard, ev.Type, x.ended, id)
		return
	}
	switch ev.Type {
	case storagev1.EventType_EVENT_TYPE_READY, storagev1.EventType_EVENT_TYPE_HELD:
		in.due(id, x)
		if x.token != 0 {
			in.completed(id, x) // the worker asked for an immediate retry
		}
	case storagev1.EventType_EVENT_TYPE_LEASED:
		in.due(id, x)
		if x.token != 0 {
			in.c.fail("S2: shard %d: %s is leased under %d while %d is live", in.shard, id, ev.Fencing, x.token)
		}
		if ev.Fencing <= in.s.fencing {
			in.c.fail("S2: shard %d: token %d of %s comes after %d", in.shard, ev.Fencing, id, in.s.fencing)
		}
		x.token, in.s.fencing = ev.Fencing, ev.Fencing
		in.c.count(Leased)
		if in.s.leases[ev.Fencing] == nil {
			in.c.fail("S2: shard %d: lease %d of %s was given to nobody", in.shard, ev.Fencing, id)
			return
		}
		in.began(in.s.leases[ev.Fencing])
	case storagev1.EventType_EVENT_TYPE_LOST:
		in.lost(id, x)
	case storagev1.EventType_EVENT_TYPE_RELEASED:
		in.completed(id, x)
	default:
		if x.token != 0 {
			in.completed(id, x)
		}
		if ev.Type != storagev1.EventType_EVENT_TYPE_RETRYING && ev.Type != storagev1.EventType_EVENT_TYPE_SNOOZED {
			x.ended = ev.Type
		}
	}
}

// due checks that a scheduled execution does not start early by the true clock, allowing for the maximum clock error.
func (in *entry) due(id fsm.Identity, x *execution) {
	if x.due || id.Kind != storagev1.ExecutionKind_EXECUTION_KIND_SCHEDULE {
		return
	}
	x.due = true
	if in.c.trueMS()+clockLimit/millisecond < id.NominalMS {
		in.c.fail("shard %d: %s fired early, at %d", in.shard, id, in.c.trueMS())
	}
}

// lost checks that a lease did not expire early. Each new leadership restarts the lease duration. A leader that resumes from a
// stall waits as long as the stall lasted, up to one lease duration. It also checks C1.
func (in *entry) lost(id fsm.Identity, x *execution) {
	l := in.s.leases[x.token]
	if l == nil {
		in.c.fail("S2: shard %d: %s lost a lease that it did not have", in.shard, id)
		return
	}
	if end := max(l.deadline, in.s.since+l.length); in.stampMS < end {
		in.c.fail("shard %d: the lease of %s was lost at %d, %d ms before its end; its leadership began at %d",
			in.shard, id, in.stampMS, end-in.stampMS, in.s.since)
	}
	for _, still := range in.s.standstills {
		if still.term == in.term && still.resumedMS <= in.stampMS && in.stampMS < min(still.untilMS, still.resumedMS+l.length) {
			in.c.fail("shard %d: the lease of %s was lost %d ms after a standstill", in.shard, id, in.stampMS-still.resumedMS)
		}
	}
	if in.c.claims.stranded(l.claimID, leaseID{in.shard, x.token}) {
		in.c.fail("C1: shard %d: lease %d of %s reached no worker: %s was answered without it", in.shard, x.token, id, l.claimID)
	}
	in.c.count(LeaseLost)
	in.ended(l)
	delete(in.s.leases, x.token)
	x.token = 0
}

// completed ends a lease, and checks that the entry holds a completion with the lease's fencing token.
func (in *entry) completed(id fsm.Identity, x *execution) {
	if !in.tokens[x.token] {
		in.c.fail("S2: shard %d: %s was ended under token %d, which no completion carried", in.shard, id, x.token)
	}
	in.c.count(Completed)
	if l := in.s.leases[x.token]; l != nil {
		in.ended(l)
	}
	delete(in.s.leases, x.token)
	x.token = 0
}

// answered counts created jobs and rejected stale completions, and checks S6: the result of a create matches its event.
func (in *entry) answered(e *storagev1.Entry, results []fsm.Result) {
	for i, cmd := range e.Commands {
		for k, item := range cmd.GetCreateJobs().GetItems() {
			r := results[i].Items[k]
			if r.Refusal == nil && in.s.jobs[item.JobId] != r.Incarnation {
				in.c.fail("S6: shard %d: create of %s answered incarnation %d, it is %d", in.shard, item.JobId, r.Incarnation,
					in.s.jobs[item.JobId])
			}
			if r.Refusal == nil && !r.Duplicate {
				in.c.count(Created)
			}
		}
		for k := range cmd.GetCompletions().GetItems() {
			if r := results[i].Items[k].Refusal; r != nil && r.Code == fsm.FailedPrecondition {
				in.c.count(StaleRefused)
			}
		}
	}
}

// unfinished describes an execution that has not ended, or returns "" if all have.
func (m *model) unfinished() string {
	for _, shard := range m.c.shardIDs() {
		for id, x := range m.shards[shard].executions {
			if x.ended == 0 {
				return fmt.Sprintf("shard %d: %s, token %d", shard, id, x.token)
			}
		}
	}
	return ""
}
