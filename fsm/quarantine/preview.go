package quarantine

import (
	"strings"

	"github.com/carillon-scheduler/carillon/fsm/bound"
	"github.com/carillon-scheduler/carillon/fsm/keys"
	"github.com/carillon-scheduler/carillon/fsm/rows"
	"github.com/carillon-scheduler/carillon/fsm/series"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// DueWork counts work that the cluster from which a backup was taken may already have run.
type DueWork struct {
	Ready, Held, Leased, Retrying uint64
	OneShotJobs, RecurringJobs    uint64
}

// ReleasePreview sums, over shards, the work that a release would affect.
type ReleasePreview struct {
	// UntilMS is the time of the release. MaxRows limits the rows of each kind that Add
	// reads, and MaxQueues the size of Queues.
	UntilMS            int64
	MaxRows, MaxQueues int

	// Total is exact unless JobsIncomplete is set. Its counts of jobs are then lower
	// bounds, and Retrying is an upper bound.
	Total          DueWork
	JobsIncomplete bool
	// Queues has lower bounds if QueuesIncomplete is set.
	Queues           map[string]*DueWork
	QueuesIncomplete bool
	// Tasks counts the unfinished backfills and requeues.
	Tasks uint64
	// Suspended counts the executions that sleep or wait. Those whose deadline has passed by UntilMS are also in Total.Retrying.
	Suspended uint64
}

// Add adds the work of a shard whose release has not begun.
func (p *ReleasePreview) Add(r rows.Reader) {
	meta := rows.ReadMeta(r)
	p.Suspended += meta.Suspended
	p.Total.Ready += meta.Ready
	p.Total.Held += rows.HeldRows(meta)
	p.Total.Leased += meta.Leased
	p.scanKind(r, keys.KindReady, func(key, value []byte) { p.queueOf(key, value).Ready++ })
	p.scanKind(r, keys.KindHeld, func(key, value []byte) { p.queueOf(key, value).Held++ })
	p.scanKind(r, keys.KindLeased, func(key, value []byte) { p.queueOf(key, value).Leased++ })
	p.scanKind(r, keys.KindTask, func(key, value []byte) {
		if mayHaveRun(r, key, value, p.UntilMS, meta.Level) {
			p.Tasks++
		}
	})
	// Due jobs are found through their timers where possible, because a shard may have
	// far more jobs than can be read here.
	dueEnd := keys.TimerStart(p.UntilMS + 1)
	allTimers := meta.LowWaterMs > p.UntilMS || p.scan(r, keys.TimerStart(meta.LowWaterMs), dueEnd, p.addDueTimer)
	allJobs := p.scanKind(r, keys.KindJob, p.addJobWithoutDueTimer)
	allPhases := p.scanKind(r, keys.KindPhase, p.addJobWithoutDueTimer)
	p.JobsIncomplete = p.JobsIncomplete || !allTimers || !allJobs || !allPhases
	p.addRetrying(r, meta)
}

// addRetrying finds the affected retries and their queues in their timers. One scan is used
// instead of a lookup for each, because the shard may be on another node.
func (p *ReleasePreview) addRetrying(r rows.Reader, meta *storagev1.Meta) {
	if meta.Retrying == 0 {
		return
	}
	end := keys.TimerStart(max(meta.LowWaterMs, p.UntilMS+1))
	if meta.Level < bound.RecoveryLevel {
		end = []byte{keys.KindTimer + 1}
	}
	found, read := uint64(0), 0
	r.Scan(keys.TimerStart(meta.LowWaterMs), end, func(key, value []byte) bool {
		if read++; read > p.MaxRows {
			found, p.QueuesIncomplete, p.JobsIncomplete = meta.Retrying, true, true
		} else if keys.TimerKindOf(key) == keys.TimerRetry {
			p.queueOf(key, value).Retrying++
			found++
		}
		return found < meta.Retrying
	})
	p.Total.Retrying += found
}

func (p *ReleasePreview) addDueTimer(key, value []byte) {
	switch t, _ := keys.ParseTimer(key); t.Kind {
	case keys.TimerOneShot:
		p.Total.OneShotJobs++
		p.queueOf(key, value).OneShotJobs++
	case keys.TimerRecurring:
		p.Total.RecurringJobs++
		p.queue(rows.MustTimerRef(key, value).Queue).RecurringJobs++
	default:
	}
}

func (p *ReleasePreview) addJobWithoutDueTimer(key, value []byte) {
	j := &storagev1.Job{}
	rows.MustDecode(key, value, j.UnmarshalVTUnsafe)
	switch {
	case j.PhaseMs != 0 && key[0] == keys.KindJob: // counted at its phase row
	case !isDueBy(j, p.UntilMS), hasTimerBy(j, p.UntilMS):
	case series.IsOneShot(j):
		p.Total.OneShotJobs++
		p.queue(j.Template.GetQueue()).OneShotJobs++
	default:
		p.Total.RecurringJobs++
		p.queue(j.Template.GetQueue()).RecurringJobs++
	}
}

func hasTimerBy(j *storagev1.Job, atMS int64) bool { return j.NextMs != 0 && series.TimerAt(j) <= atMS }

func (p *ReleasePreview) scanKind(r rows.Reader, kind byte, fn func(key, value []byte)) (complete bool) {
	return p.scan(r, []byte{kind}, []byte{kind + 1}, fn)
}

// scan calls fn for up to MaxRows rows, and reports whether those were all.
func (p *ReleasePreview) scan(r rows.Reader, start, end []byte, fn func(key, value []byte)) (complete bool) {
	read := 0
	r.Scan(start, end, func(key, value []byte) bool {
		if read++; read <= p.MaxRows {
			fn(key, value)
		}
		return read <= p.MaxRows
	})
	p.QueuesIncomplete = p.QueuesIncomplete || read > p.MaxRows
	return read <= p.MaxRows
}

// queueOf returns the counts of the queue of the execution in a row.
func (p *ReleasePreview) queueOf(key, value []byte) *DueWork {
	name := rows.QueueIn(key, value)
	return p.queue(string(name))
}

// queue returns the counts of a queue. Those of a queue beyond MaxQueues are discarded.
func (p *ReleasePreview) queue(name string) *DueWork {
	if w := p.Queues[name]; w != nil {
		return w
	}
	w := &DueWork{}
	switch {
	case len(p.Queues) >= p.MaxQueues:
		p.QueuesIncomplete = true
	case p.Queues == nil:
		p.Queues = map[string]*DueWork{strings.Clone(name): w}
	default:
		p.Queues[strings.Clone(name)] = w // name may share memory with a row
	}
	return w
}
