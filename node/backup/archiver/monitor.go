package archiver

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync/atomic"
	"time"

	"github.com/carillon-scheduler/carillon/backup/archive"
	"github.com/carillon-scheduler/carillon/node/internal/alarm"
	"github.com/carillon-scheduler/carillon/node/internal/loop"
	"github.com/carillon-scheduler/carillon/shard/backend"
)

const (
	behindAlarm = "archive-behind"
	// behindAfter is the age of the recovery point that raises the alarm.
	behindAfter  = time.Minute
	monitorEvery = time.Second
)

// monitor connects the ledger to the rest of the node. Only status is safe for concurrent use.
type monitor struct {
	*shared
	lag lag
	// duties are the shards that the rounds had to cover at the last check, and 0 if this node was the controller.
	duties     []uint32
	wasDiskLow bool
	// unreported says since when each reachable peer has had no valid report.
	unreported map[string]time.Time
	silent     atomic.Pointer[silentPeers]
}

// silentPeers names the reachable peers without a valid report. The idle ones have had none for too long, and the awaited ones
// may only have connected recently.
type silentPeers struct{ idle, awaited []string }

// problem names the peers that hold the archive up, if there are any.
func (p *silentPeers) problem(hasRecoveryPoint bool) string {
	switch {
	case len(p.idle) == 1:
		return fmt.Sprintf("node %s: it runs without --archive-to, which every node needs", p.idle[0])
	case len(p.idle) > 1:
		return fmt.Sprintf("nodes %s: they run without --archive-to, which every node needs", alarm.Join(p.idle))
	case len(p.awaited) > 0 && !hasRecoveryPoint:
		return fmt.Sprintf("waiting for a report from %s; every node needs --archive-to", alarm.Join(p.awaited))
	}
	return ""
}

func newMonitor(s *shared) *monitor {
	m := &monitor{shared: s, lag: newLag(s.Every, s.Local.Clock.Now(), time.Now())}
	m.silent.Store(&silentPeers{})
	return m
}

func (m *monitor) run(ctx context.Context) {
	for loop.NextTick(ctx, min(m.Every, monitorEvery)) {
		m.followReplicas()
		m.findIdleNodes()
		m.setAlarm()
	}
}

// followReplicas moves the holds, and starts a round early if this node has taken over a shard or the control records.
func (m *monitor) followReplicas() {
	host := m.Local.Host
	if isLow := m.IsDiskLow(); isLow != m.wasDiskLow {
		m.wasDiskLow = isLow
		host.SetDiskLow(isLow)
	}
	var duties []uint32
	if m.IsController() {
		duties = append(duties, 0)
	}
	for _, status := range host.Status() {
		if last := m.ledger.of(status.Shard).last; last != status.Hold.After {
			host.Archived(status.Shard, last)
		}
		if status.Established || m.owesSeal(status) {
			duties = append(duties, status.Shard)
		}
	}
	if slices.ContainsFunc(duties, func(id uint32) bool { _, had := slices.BinarySearch(m.duties, id); return !had }) {
		m.wakeLog.Notify()
	}
	m.duties = duties
}

// findIdleNodes finds the peers that are running without an Archiver.
func (m *monitor) findIdleNodes() {
	var silent silentPeers
	unreported := map[string]time.Time{}
	for _, p := range m.Peers.Status() {
		if !p.Connected || p.Suspect || m.reports.isValid(p.Store) {
			continue
		}
		unreported[p.Store] = cmp.Or(m.unreported[p.Store], time.Now())
		if time.Since(unreported[p.Store]) >= reportTimeout(m.reportPeriod()) {
			silent.idle = append(silent.idle, m.Peers.Name(p.Store))
		} else {
			silent.awaited = append(silent.awaited, m.Peers.Name(p.Store))
		}
	}
	slices.Sort(silent.idle)
	slices.Sort(silent.awaited)
	m.unreported = unreported
	m.silent.Store(&silent)
}

func (m *monitor) setAlarm() {
	recoveryMS, nowMS := m.ledger.recoveryPoint(m.Local.Map.Shards()), m.Local.Clock.Now()
	if !m.lag.isBehind(recoveryMS, nowMS, time.Now(), m.failures.first() != nil) {
		if err := m.failures.of(checking); errors.Is(err, errLostRecoveryPoint) {
			m.Alarms.Set(behindAlarm, true, err.Error())
		} else {
			m.Alarms.Set(behindAlarm, false, "")
		}
		return
	}
	state := "the archive has no recovery point"
	if recoveryMS != 0 {
		age := (time.Duration(nowMS-recoveryMS) * time.Millisecond).Round(time.Second)
		state = fmt.Sprintf("the archive's recovery point, %s, is %v old", archive.FormatTime(recoveryMS), age)
	}
	m.Alarms.Set(behindAlarm, true, state+": "+m.cause(nowMS))
}

// cause says why the recovery point is old.
func (m *monitor) cause(nowMS int64) string {
	status, shards := m.status(), m.Local.Map.Shards()
	known, limitMS := m.ledger.about(shards), nowMS-behindAfter.Milliseconds()
	stale := slices.DeleteFunc(slices.Clone(shards), func(id uint32) bool { return known.shards[id].coveredMS > limitMS })
	switch {
	case status.Problem != "":
		return status.Problem
	case status.History == "":
		return errWaiting.Error()
	case len(status.AwaitingBase) > 0:
		return "these shards are waiting for a base: " + joinShards(status.AwaitingBase)
	case len(stale) > 0:
		return "these shards have no leader, or their uploads are too slow: " + joinShards(stale)
	}
	return "the control records are not being archived; the cluster has no controller, or its uploads are too slow"
}

func joinShards(shards []uint32) string {
	var names []string
	for _, id := range shards {
		names = append(names, fmt.Sprint(id))
	}
	return alarm.Join(names)
}

func (m *monitor) status() *backend.ArchiveStatus {
	shards := m.Local.Map.Shards()
	known := m.ledger.about(shards)
	status := &backend.ArchiveStatus{
		Location: m.location.String(), History: known.history, RecoveryPointMS: m.ledger.recoveryPoint(shards), HeldLogBytes: m.heldBytes(),
		KeyChange: m.keyChange().message,
	}
	for id, p := range known.shards {
		if p.awaitsBase() {
			status.AwaitingBase = append(status.AwaitingBase, id)
		}
	}
	for _, r := range append([]report{m.ownReport()}, m.reports.valid()...) {
		status.Problem, status.AwaitingBase = cmp.Or(status.Problem, r.problem), append(status.AwaitingBase, r.lacking...)
	}
	slices.Sort(status.AwaitingBase)
	status.AwaitingBase = slices.Compact(status.AwaitingBase)
	status.Problem = cmp.Or(status.Problem, m.silent.Load().problem(status.RecoveryPointMS != 0))
	return status
}

func (s *shared) heldBytes() (total uint64) {
	for _, status := range s.Local.Host.Status() {
		total += status.HeldLogBytes
	}
	return total
}

// lag decides when the recovery point is too old. Its age is measured by the node's clock, which may jump, so the rounds also get
// some real time to reach the new time.
type lag struct {
	grace time.Duration
	// The node started at these times. It has been waiting for the recovery point to reach awaitedMS since awaitedAt.
	startMS, awaitedMS int64
	startAt, awaitedAt time.Time
	isRaised           bool
}

func newLag(every time.Duration, nowMS int64, now time.Time) lag {
	return lag{grace: min(2*every+2*time.Second, behindAfter-10*time.Second), startMS: nowMS, awaitedMS: nowMS, startAt: now, awaitedAt: now}
}

func (l *lag) isBehind(recoveryMS, nowMS int64, now time.Time, isFailing bool) bool {
	if recoveryMS >= l.awaitedMS {
		l.awaitedMS, l.awaitedAt = nowMS, now
	}
	isOld := nowMS-max(recoveryMS, l.startMS) >= behindAfter.Milliseconds()
	isStarting := recoveryMS == 0 && !isFailing && now.Sub(l.startAt) < behindAfter
	l.isRaised = isOld && (l.isRaised || !isStarting && now.Sub(l.awaitedAt) >= l.grace)
	return l.isRaised
}
