package expand

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/carillon-scheduler/carillon/fsm/keys"
	"github.com/carillon-scheduler/carillon/fsm/rows"
	"github.com/carillon-scheduler/carillon/fsm/series"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
	"github.com/carillon-scheduler/carillon/shard"
)

const (
	// horizon is the number of fire times that an expansion adds, and maxHorizon the most that a job may store.
	horizon    = 16
	maxHorizon = 64
	// refillThreshold is the number of stored fire times at which a job needs an expansion at the latest. It may
	// request one as soon as it has fewer than horizon.
	refillThreshold = 4
	// maxMissedPerExpansion limits the missed occurrences that one expansion counts. A long outage takes several
	// expansions.
	maxMissedPerExpansion = 100_000
	// missedChunk is how many missed occurrences are counted between two checks of the time budget.
	missedChunk = 500
	// maxBatch and maxBatchBytes bound what one command carries.
	maxBatch      = 1000
	maxBatchBytes = 256 << 10
)

// Evaluator computes the fire times of cron schedules. Nodes fill in its functions from package schedule. It has no
// mutable state.
type Evaluator struct {
	// ZoneVersion is the version of the time zone data in use. Newer versions sort later as strings.
	ZoneVersion string
	// Horizon returns the next n fire times after fromMS, and the skipped ranges among them.
	Horizon func(c *storagev1.Cron, fromMS int64, n int) (*storagev1.Horizon, error)
	// Pass counts up to limit fire times in (fromMS, untilMS] and returns the first and last of them. more reports that it
	// stopped at the limit.
	Pass func(c *storagev1.Cron, fromMS, untilMS int64, limit int) (firstMS, lastMS int64, count uint64, more bool, err error)
}

// Batch is the result of Evaluate: the items of one Expand command, and the outcome for the jobs that have no item.
type Batch struct {
	Items []*storagev1.ExpandJob
	// itemJobs[i] is the job of Items[i]. needsMore marks the jobs that need another expansion right after this one.
	itemJobs  []job
	needsMore map[keys.JobRef]bool
	// settled jobs need no expansion. failed jobs could not be evaluated, and err is the first of their errors. deferred
	// jobs did not fit in the batch's time or size budget.
	settled, failed, deferred []job
	err                       error
}

// Command returns the command to propose, or nil if there is none.
func (b *Batch) Command() *storagev1.Command {
	if len(b.Items) == 0 {
		return nil
	}
	return &storagev1.Command{Expand: &storagev1.Expand{Items: b.Items}}
}

// Err returns an error if any job could not be evaluated.
func (b *Batch) Err() error {
	if b.err == nil {
		return nil
	}
	return fmt.Errorf("evaluate %d cron jobs: first error: %w", len(b.failed), b.err)
}

// Evaluate reads the given jobs and computes their expansions at nowMS, the time of the disciplined clock. It always
// evaluates at least one job, and stops early when the command is full or outOfTime returns true.
func (e *Evaluator) Evaluate(rows rows.Reader, jobs []job, nowMS int64, outOfTime func() bool) (b *Batch) {
	if shared, ok := rows.(interface{ Together(func()) }); ok { // see store.Reader.Together
		shared.Together(func() { b = e.evaluate(rows, jobs, nowMS, outOfTime) })
		return b
	}
	return e.evaluate(rows, jobs, nowMS, outOfTime)
}

func (e *Evaluator) evaluate(r rows.Reader, jobs []job, nowMS int64, outOfTime func() bool) *Batch {
	b := &Batch{needsMore: map[keys.JobRef]bool{}}
	bytes, missedClockMS := 0, nowMS
	metaErr := shard.CatchCorrupt(func() { missedClockMS = rows.MissedClockMS(rows.ReadMeta(r), nowMS) })
	for i, j := range jobs {
		if i > 0 && (bytes > maxBatchBytes || outOfTime()) {
			b.deferred = jobs[i:]
			break
		}
		var row *storagev1.Job
		var item *storagev1.ExpandJob
		err := cmp.Or(metaErr, shard.CatchCorrupt(func() { row = rows.ReadJobWithPhase(r, j.ref, j.phaseMS) }))
		x := expansion{Evaluator: e, job: row, nowMS: nowMS, missedClockMS: missedClockMS, outOfTime: outOfTime}
		if err == nil {
			item, err = x.run()
		}
		switch {
		case err != nil:
			b.failed = append(b.failed, j)
			if b.err == nil {
				b.err = fmt.Errorf("job %q of tenant %q: %w", j.ref.JobID, j.ref.Tenant, err)
			}
		case item == nil:
			b.settled = append(b.settled, j)
		default:
			item.Tenant, item.JobId, item.Incarnation, item.Version = j.ref.Tenant, j.ref.JobID, row.Incarnation, row.Version
			item.PhaseMs = row.PhaseMs
			bytes += item.SizeVT()
			b.Items, b.itemJobs = append(b.Items, item), append(b.itemJobs, j)
			if x.more {
				b.needsMore[j.ref] = true
			}
		}
	}
	return b
}

// expansion is the evaluation of one job.
type expansion struct {
	*Evaluator
	job       *storagev1.Job
	nowMS     int64
	outOfTime func() bool
	// missedClockMS is rows.MissedClockMS at nowMS.
	missedClockMS int64
	// more is set if this expansion is incomplete and the job needs another one immediately.
	more bool
	// resumeMS is the time after which the evaluator's own fire times apply, following a handover from other time zone
	// data. It is 0 if there is no handover.
	resumeMS int64
}

// run returns the item to propose, or nil if the job needs none.
func (x *expansion) run() (*storagev1.ExpandJob, error) {
	j := x.job
	if j.GetSchedule().GetCron() == nil {
		return nil, nil
	}
	h := j.Horizon
	known, from := h.GetNextMs(), max(h.GetToMs(), j.WatermarkMs)
	isActive := j.State == storagev1.JobState_JOB_STATE_ACTIVE
	switch {
	case series.IsOlder(j, x.ZoneVersion): // recompute the whole horizon with the newer data
		known, from = nil, j.WatermarkMs
	case !isActive || h.GetEnded() || len(known) >= horizon:
		return nil, nil
	}
	carried, err := x.handOver(from)
	if err != nil {
		return nil, err
	}
	known, resume := slices.Concat(known, carried), max(from, x.resumeMS)
	var p missedRange
	if isActive { // a paused job's missed occurrences are decided when it resumes
		if p, err = x.skipMissed(known, resume); err != nil {
			return nil, err
		}
	}
	if p.count > 0 {
		return x.replace(p)
	}
	next, err := x.Horizon(j.Schedule.Cron, resume, min(horizon, maxHorizon-len(known)))
	if err != nil {
		return nil, err
	}
	x.more = !next.Ended && len(known)+len(next.NextMs) <= refillThreshold
	prepend(next, carried, h, from)
	return &storagev1.ExpandJob{FromMs: from, Horizon: next}, nil
}

// replace returns an expansion that skips the missed occurrences p and replaces the horizon.
func (x *expansion) replace(p missedRange) (*storagev1.ExpandJob, error) {
	item := &storagev1.ExpandJob{
		FromMs: x.job.WatermarkMs, PassedFromMs: p.first, PassedToMs: p.last, PassedCount: p.count,
	}
	n := horizon
	if x.more { // one time is enough to show that the schedule continues
		n = 1
	}
	next, err := x.Horizon(x.job.Schedule.Cron, max(p.last, x.resumeMS), n)
	if err != nil {
		return nil, err
	}
	item.Horizon = next
	x.more = x.more || !next.Ended && len(next.NextMs) <= refillThreshold
	return item, nil
}

// missedRange describes consecutive missed occurrences that get no execution.
type missedRange struct {
	first, last int64
	count       uint64
}

// skipMissed returns the occurrences that the job's catch-up policy skips: the known ones, and those after from up to the
// policy's cutoff. It returns none if nothing after from was missed, because the state machine decides about stored times
// itself.
func (x *expansion) skipMissed(known []int64, from int64) (missedRange, error) {
	until, keepFrom := series.PassOver(x.job, x.missedClockMS)
	if until <= from {
		return missedRange{}, nil
	}
	p, err := x.count(from, until)
	if err != nil || p.count == 0 {
		return missedRange{}, err
	}
	if !x.more && p.last >= keepFrom {
		if p, err = x.withoutLast(from, p); err != nil {
			return missedRange{}, err
		}
	}
	if n := len(known); n > 0 {
		p.first, p.last, p.count = known[0], max(known[n-1], p.last), p.count+uint64(n)
	}
	return p, nil
}

// count counts the occurrences in (from, until]. If it reaches maxMissedPerExpansion or runs out of time, it stops and
// sets x.more.
func (x *expansion) count(from, until int64) (p missedRange, err error) {
	for {
		first, last, n, more, err := x.Pass(x.job.Schedule.Cron, from, until, missedChunk)
		if err != nil {
			return missedRange{}, err
		}
		if n > 0 {
			if p.count == 0 {
				p.first = first
			}
			p.last, p.count, from = last, p.count+n, last
		}
		if !more {
			return p, nil
		}
		if p.count+missedChunk > maxMissedPerExpansion || x.outOfTime() {
			x.more = true
			return p, nil
		}
	}
}

// withoutLast removes the last occurrence from p, which covers (from, p.last]. It searches backwards for the previous one
// in a window that starts at the average interval and doubles.
func (x *expansion) withoutLast(from int64, p missedRange) (missedRange, error) {
	if p.count == 1 {
		return missedRange{}, nil
	}
	for width := (p.last-p.first)/int64(p.count-1) + 1; ; width *= 2 {
		begin := max(from, p.last-1-width)
		_, last, n, more, err := x.Pass(x.job.Schedule.Cron, begin, p.last-1, maxMissedPerExpansion)
		if err != nil {
			return missedRange{}, err
		}
		if more {
			return missedRange{}, fmt.Errorf("more than %d instants within %d ms", maxMissedPerExpansion, width)
		}
		if n > 0 {
			return missedRange{p.first, last, p.count - 1}, nil
		}
		if begin == from {
			return missedRange{}, fmt.Errorf("counted %d instants after %d and found none before the last", p.count, from)
		}
	}
}
