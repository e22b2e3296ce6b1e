package reconcile

import (
	"cmp"
	"fmt"
	"math"
	"slices"

	"github.com/carillon-scheduler/carillon/fsm/query"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// outcomesPerRead is the most rows that are read at once from each place that holds a
// job's outcomes.
const outcomesPerRead = 1000

// jobCheck sweeps over one job's outcomes in time order. It divides time into segments in
// which all occurrences have the same status, so that it can count the occurrences of an
// interval schedule without visiting each.
type jobCheck struct {
	*shardCheck
	position
	row       query.JobRow
	job       *storagev1.Job
	series    timeSeries
	isOneShot bool
	// namedFromMS and namedToMS bound the part of the query's range in which the job existed.
	namedFromMS, namedToMS int64
	evidence               evidence
}

// newJobCheck returns nil if the job can have no occurrences in the query's range.
func newJobCheck(s *shardCheck, row query.JobRow, from position) (*jobCheck, error) {
	q, j := &s.query, row.Job
	atMS := j.Schedule.GetAtMs()
	if atMS != 0 && (atMS < q.FromMS || atMS > q.ToMS) || atMS == 0 && (j.CreatedMs > q.ToMS || isDeleted(j) && j.DeletedMs < q.FromMS) {
		return nil, nil
	}
	c := &jobCheck{shardCheck: s, position: from, row: row, job: j, namedFromMS: max(q.FromMS, j.CreatedMs+1), namedToMS: q.ToMS}
	c.Incarnation = j.Incarnation
	if isDeleted(j) {
		c.namedToMS = min(q.ToMS, j.DeletedMs)
	}
	switch {
	case atMS != 0:
		c.series, c.isOneShot, c.AtMS, c.namedFromMS, c.namedToMS = once(atMS), true, max(c.AtMS, atMS), atMS, atMS
	case j.Schedule.GetEvery().GetIntervalMs() > 0:
		c.series = every(j.Schedule.Every)
	case j.Schedule.GetCron() == nil:
		return nil, fmt.Errorf("job %q of tenant %q has no valid schedule", row.JobID, row.Tenant)
	default:
		compiled, err := q.Calendar.Compile(j.Schedule.Cron)
		switch {
		case err == nil:
			c.series = &cronSeries{schedule: compiled, work: &s.work}
		case hasTimeZone(j): // this server's time zone data may lack the zone
			c.series = never
			s.report.unknown(unknownTimeZone, row.JobRef, 0, c.namedToMS)
		default:
			return nil, fmt.Errorf("evaluate the schedule of job %q of tenant %q: %w", row.JobID, row.Tenant, err)
		}
	}
	c.evidence = c.gatherEvidence()
	if changedMS := c.evidence.redefinedMS; changedMS > j.CreatedMs && changedMS >= q.FromMS {
		s.report.unknown(unknownChanged, row.JobRef, 0, min(changedMS, q.ToMS))
	}
	return c, nil
}

func isDeleted(j *storagev1.Job) bool { return j.State == storagev1.JobState_JOB_STATE_DELETED }

func hasTimeZone(j *storagev1.Job) bool {
	return cmp.Or(j.Schedule.GetCron().GetZone(), "UTC") != "UTC"
}

// run checks the job until it is done or the page is full, and reports whether it is done.
func (c *jobCheck) run() (done bool) {
	endMS := c.query.ToMS
	if c.isOneShot {
		endMS = c.namedToMS
	}
	for c.AtMS <= endMS {
		before := c.work
		outcomes, toMS := c.read(query.OutcomeQuery{FromMS: c.AtMS, ExecutionsFromMS: c.query.FromMS, ToMS: endMS})
		// The rows have been read, so their cost alone must not keep them from being used.
		readWork := c.work - before
		for outcomes = c.step(outcomes, toMS); c.AtMS <= toMS && !c.fullAt(c.work-readWork); {
			outcomes = c.step(outcomes, toMS)
		}
		if c.AtMS <= endMS && c.Full() {
			if c.DecidedToMS == 0 && c.AtMS > c.job.WatermarkMs {
				c.DecidedToMS = c.job.WatermarkMs
			}
			return false
		}
	}
	return true
}

// read returns the outcomes that begin in a range, or in the part of it up to toMS. They
// include the accepted occurrences that exist only in the job's row.
func (c *jobCheck) read(q query.OutcomeQuery) (outcomes []query.StoredOutcome, toMS int64) {
	q.Limit, q.NextMS = outcomesPerRead, c.series.next
	before := c.outcomes.Reads()
	outcomes, toMS = c.outcomes.Read(c.row, q)
	c.work += c.outcomes.Reads() - before
	inRow := c.job.QueuedMs
	if c.isOneShot && c.job.Template != nil { // paused before it fired
		inRow = []int64{c.job.Schedule.AtMs}
	}
	for _, atMS := range inRow {
		if atMS >= max(q.FromMS, q.ExecutionsFromMS) && atMS <= toMS {
			outcomes = append(outcomes, query.StoredOutcome{
				FromMS: atMS, ToMS: atMS, DueMS: atMS, State: storagev1.ExecutionState_EXECUTION_STATE_WAITING, Queue: c.row.Queue(),
			})
		}
	}
	slices.SortStableFunc(outcomes, func(a, b query.StoredOutcome) int { return cmp.Compare(a.FromMS, b.FromMS) })
	return outcomes, toMS
}

// step checks the segment that starts at AtMS and ends by toMS, advances AtMS past it, and
// returns the outcomes that begin later.
func (c *jobCheck) step(outcomes []query.StoredOutcome, toMS int64) []query.StoredOutcome {
	var executions []query.StoredOutcome
	verdictBegins := false
	for ; len(outcomes) > 0 && outcomes[0].FromMS <= c.AtMS; outcomes = outcomes[1:] {
		if o := outcomes[0]; o.State == storagev1.ExecutionState_EXECUTION_STATE_UNSPECIFIED {
			c.cover(o)
			verdictBegins = verdictBegins || !o.Uncounted
		} else {
			executions = append(executions, o)
		}
	}
	if len(outcomes) > 0 {
		toMS = outcomes[0].FromMS - 1
	}
	switch {
	case c.AtMS < c.query.FromMS:
		toMS = min(toMS, c.query.FromMS-1)
	case len(executions) > 0:
		toMS = c.AtMS
		c.checkExecutions(c.AtMS, executions)
	case verdictBegins && c.verdicts() > 1: // a verdict begins at an occurrence, even one of an earlier schedule
		toMS = c.AtMS
		c.report.gap(gapDuplicate, c.row, single(c.AtMS), "", detailSkippedTwice)
	case c.AtMS < c.namedFromMS:
		toMS = min(toMS, c.namedFromMS-1)
	case c.AtMS <= c.namedToMS:
		toMS = c.checkSegment(c.segmentEnd(toMS))
	}
	c.AtMS = toMS + 1
	return outcomes
}

// segmentEnd returns the last time, up to toMS, whose occurrences have the same status as
// one at AtMS would have.
func (c *jobCheck) segmentEnd(toMS int64) int64 {
	e := &c.evidence
	for _, endMS := range [...]int64{
		c.namedToMS, c.CoveredToMS[0], c.CoveredToMS[1], c.UncountedToMS, c.job.WatermarkMs, c.DecidedToMS, c.overdueToMS(),
		e.redefinedMS, e.expiredToMS, e.purgedToMS, e.otherZoneToMS,
	} {
		if endMS >= c.AtMS {
			toMS = min(toMS, endMS)
		}
	}
	return toMS
}

// checkSegment checks occurrences from AtMS to toMS, none of which has a known execution.
// It returns the time up to which it got.
func (c *jobCheck) checkSegment(toMS int64) int64 {
	isCovered := c.verdicts() > 0 || c.UncountedToMS >= c.AtMS
	isUndecided := !isCovered && !c.isOneShot && c.AtMS > c.job.WatermarkMs
	limit := uint64(math.MaxUint64)
	switch {
	case isCovered && c.AtMS <= c.evidence.redefinedMS && c.verdicts() < 2:
		return toMS // the verdict may be about the occurrences of another schedule
	case isUndecided:
		limit = c.runsLeft() - min(c.runsLeft(), c.Undecided)
	case !isCovered && c.evidence.doubt(c.AtMS) == unknownNone && c.outcomes.HasLargeBacklog():
		limit = 1 // each needs its own search
	}
	if limit == 0 {
		return toMS
	}
	times := c.series.take(c.AtMS, toMS, limit)
	switch {
	case times.count == 0:
		return toMS
	case c.verdicts() > 1:
		c.report.gap(gapDuplicate, c.row, times, "", detailSkippedTwice)
	case isCovered:
		c.report.ok(times.count)
	case isUndecided:
		c.Undecided += times.count
		c.checkUndecided(times)
	case c.DecidedToMS != 0 && c.AtMS > c.DecidedToMS: // decided since the previous page
		c.report.ok(times.count)
	default:
		c.checkAbsent(times)
	}
	return times.lastMS
}

// runsLeft returns how many more occurrences max_runs allows.
func (c *jobCheck) runsLeft() uint64 {
	limit := max(c.job.Schedule.GetEvery().GetMaxRuns(), c.job.Schedule.GetCron().GetMaxRuns())
	if limit == 0 {
		return math.MaxUint64
	}
	return limit - min(limit, c.job.Runs+uint64(len(c.job.QueuedMs)))
}
