package fsm

import (
	"bytes"
	"cmp"
	"fmt"

	"github.com/carillon-scheduler/carillon/fsm/bound"
	"github.com/carillon-scheduler/carillon/fsm/keys"
	"github.com/carillon-scheduler/carillon/fsm/permits"
	"github.com/carillon-scheduler/carillon/fsm/result"
	"github.com/carillon-scheduler/carillon/fsm/rows"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

func (m *modelTest) leader() {
	m.term++
	m.leaderSince = m.now
	m.suspendGracePeriods()
	m.must(&storagev1.Command{LeaderStart: &storagev1.LeaderStart{Term: m.term}})
}

func (m *modelTest) restart() { m.m = Open(m.shard, m.s) }

func (m *modelTest) raiseLevel() {
	m.level += 1 + uint32(m.intN(bound.MaxLevel-int(m.level)))
	m.must(raiseTo(m.level))
	m.must(raiseTo(1)) // a level is never lowered
}

func (m *modelTest) putQueue(q *storagev1.QueueSettings) {
	q.Name, q.Version, q.AttemptTimeoutMs = "q", m.next(), m.queueTimeout
	if m.queueAttempts != 0 {
		q.Retry = &storagev1.RetryPolicy{MaxAttempts: m.queueAttempts, FirstDelayMs: 1, FactorThousandths: 2000, MaxLost: 3}
	}
	m.must(&storagev1.Command{PutQueue: q})
}

func (m *modelTest) setQueueRetry() {
	m.queueAttempts = choose[uint32](m, 0, 1, 2, 7)
	m.putQueue(&storagev1.QueueSettings{})
}

func (m *modelTest) setQueueTimeout() {
	m.queueTimeout = choose[int64](m, 0, 20_000)
	m.putQueue(&storagev1.QueueSettings{})
}

func (m *modelTest) putTenant(t *storagev1.TenantSettings) {
	if t.Name, t.Version = "t", m.next(); m.metered {
		t.Quota = &storagev1.Quota{MaxPendingJobs: 1000}
	}
	m.must(&storagev1.Command{PutTenant: t})
}

// changeTenant starts metering the tenant, stops it, or deletes the tenant.
func (m *modelTest) changeTenant() {
	if m.oneIn(4) {
		m.deleteTenant()
		return
	}
	m.metered = !m.metered
	m.putTenant(&storagev1.TenantSettings{})
	m.countUsage()
}

func (m *modelTest) countUsage() {
	if count := permits.UsageBefore(m.s, func() bool { return true }); count != nil {
		m.must(&storagev1.Command{CountUsage: count})
	}
}

// pauseBySettings pauses all jobs for a moment, through their queue, their tenant or a rule.
func (m *modelTest) pauseBySettings() {
	setPaused := choose(m,
		func(paused bool) { m.putQueue(&storagev1.QueueSettings{Paused: paused}) },
		func(paused bool) { m.putTenant(&storagev1.TenantSettings{Paused: paused}) },
		func(paused bool) {
			m.must(&storagev1.Command{PutPauseRule: &storagev1.PauseRule{
				Id: "r", Version: m.next(), Deleted: !paused, Labels: []*storagev1.LabelSelector{{Key: "k", AnyValue: true}},
			}})
		})
	setPaused(true)
	m.claimAtMost(0, m.executionsIn("ready"))
	setPaused(false)
	for _, task := range rows.Tasks(m.s) {
		m.finishTask(task)
	}
	m.followEarlyExpiries()
}

// forgetSettings deletes the queue's settings and removes their tombstone. A delayed pause must not bring them back.
func (m *modelTest) forgetSettings() {
	delayed := &storagev1.QueueSettings{Name: "q", Version: m.next(), Paused: true}
	m.putQueue(&storagev1.QueueSettings{Deleted: true})
	m.must(forgetAll(m.s))
	m.expect(result.Moved, &storagev1.Command{PutQueue: delayed})
	m.putQueue(&storagev1.QueueSettings{})
}

// limit gives the queue a concurrency limit for a moment. Nothing starts until the shard has permits, and then it gets them all.
func (m *modelTest) limit() {
	era, spare := m.next(), 1+m.intN(2)
	limit := uint32(len(m.executionsIn("leased")) + spare)
	m.putQueue(&storagev1.QueueSettings{Limits: &storagev1.Limits{Era: era, Concurrency: limit}})
	m.claimAtMost(0, m.executionsIn("ready"))
	var taken []*storagev1.PermitsTaken
	for range 2 { // the first grant is zero, until the shard has reported what it uses
		grant := m.must(&storagev1.Command{AskPermits: &storagev1.AskPermits{Items: []*storagev1.AskItem{{
			Of: ofQueueLimit, Name: "q", Era: era, Shards: []uint32{m.shard}, Taken: taken,
			Wants: []*storagev1.Want{{Shard: m.shard, Concurrency: 1000}},
		}}}}).Items[0].Grants.Shards[0]
		taken = append(taken, m.must(&storagev1.Command{SetPermits: &storagev1.SetPermits{Items: []*storagev1.PermitItem{{
			Of: ofQueueLimit, Name: "q", Era: era, Version: grant.Version, Concurrency: grant.Concurrency,
		}}}}).Items[0].Taken)
	}
	m.claimAtMost(spare, m.executionsIn("ready"))
	m.putQueue(&storagev1.QueueSettings{})
}

// exactKeys gives the queue exact_key_limits for a moment. From their level on, only a job with its key's tag is accepted.
func (m *modelTest) exactKeys() {
	changes := m.next()
	m.putQueue(&storagev1.QueueSettings{ExactKeyLimits: true, ExactKeyChanges: changes})
	j := m.drawJob(fmt.Sprint("e", changes), true)
	c := j.definition()
	if c.Template.FairnessKey, c.AutoTag = "f", m.oneIn(2); m.level >= bound.ExactKeyLimitsLevel {
		if c.AutoTag {
			c.TagGeneration = m.expect(result.Aborted, createCommand(c)).Items[0].Refusal.Version
			expectEqual(m, "tag generation", c.TagGeneration, 2*changes*uint64(1+len(j.steps))+1)
		} else {
			m.expect(result.InvalidArgument, createCommand(c))
		}
		j.id = "{f}" + j.id
		c.JobId = j.id
	}
	m.register(j)
	expectEqual(m, "incarnation", m.must(createCommand(c)).Items[0].Incarnation, j.inc)
	m.delete(j) // the model's order of claims has no fairness keys
	m.putQueue(&storagev1.QueueSettings{})
}

// split begins, cancels or seals a split. The run continues in the heir, so a split that would take a job away from it is cancelled.
func (m *modelTest) split() {
	s := m.splitting
	m.splitting = nil
	switch {
	case s == nil:
		m.splitting = splitInto(m.shard, 2*uint32(m.next()), keys.Slots-1)
		m.must(beginSplit(m.splitting))
	case m.oneIn(3) || m.usesLastSlot():
		m.must(cancelSplit(s))
		m.expect(result.FailedPrecondition, choose(m, beginSplit(s), sealSplit(s)))
	default:
		m.must(sealSplit(s))
		m.expect(result.Sealed, choose(m, cancelSplit(s), &storagev1.Command{Advance: &storagev1.Advance{}}))
		heir, _ := m.copier.finish(m.t, m.s)
		m.shard, m.s, m.copier = s.Heir, heir, copier{}
		m.restart()
		m.leader()
		m.countUsage()
	}
}

func (m *modelTest) usesLastSlot() bool {
	for id := range m.jobs {
		if keys.Slot("t", id) == keys.Slots-1 {
			return true
		}
	}
	for _, e := range m.executions {
		if keys.Slot("t", e.id.JobID) == keys.Slots-1 {
			return true
		}
	}
	return false
}

// maintain issues the commands that must leave jobs and executions alone. A run is shorter than every retention.
func (m *modelTest) maintain() {
	m.must(&storagev1.Command{Housekeep: &storagev1.Housekeep{TrimEventsBelow: m.events.next}})
	expectEqual(m, "first event", m.m.Meta().EventTrimmed, m.events.next)
	m.must(&storagev1.Command{Verify: &storagev1.Verify{Id: "v"}})
	expectEqual(m, "verifications", fmt.Sprint(m.effects.Verifies), "[v]")
	for _, done := range []bool{false, true} {
		m.must(&storagev1.Command{SetZoneVersion: &storagev1.SetZoneVersion{Version: "2026a", Done: done}})
	}
	expectEqual(m, "time zone data", m.m.Meta().ZoneVersion, "2026a")
}

// modelAudit is an audit record. It keeps its first actor, its first outcome and its highest count.
type modelAudit struct {
	actor, outcome string
	count          uint64
}

func (m *modelTest) putAudit() {
	id := choose[byte](m, 1, 2)
	rec := &storagev1.AuditRecord{
		Id: bytes.Repeat([]byte{id}, bound.AuditIDBytes), AtMs: epochMS, Actor: choose(m, "ann", "bob"), Outcome: choose(m, "", "ok", "denied"),
		Count: uint64(m.intN(5)),
	}
	m.must(&storagev1.Command{PutAudit: &storagev1.PutAudit{Records: []*storagev1.AuditRecord{rec}}})
	old := m.audit[id]
	m.audit[id] = modelAudit{cmp.Or(old.actor, rec.Actor), cmp.Or(old.outcome, rec.Outcome), max(old.count, rec.Count)}
}
