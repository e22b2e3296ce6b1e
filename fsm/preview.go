package fsm

import storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"

// maxPreviewHeld is how many held executions a preview counts.
const maxPreviewHeld = 1000

// ResumePreview describes the effect of resuming a job.
type ResumePreview struct {
	// Fired counts the occurrences that would run, and Skipped, by reason, those that
	// would not.
	Fired   uint64
	Skipped map[string]uint64
	// Held counts the executions that would be released: those held, and ready ones
	// that would be held when claimed. More means that counting stopped early.
	Held uint64
	More bool
	// StoppedBy lists other pauses that would still stop the job, as queue:NAME,
	// tenant:NAME or rule:ID. While there are any, a resume decides nothing, and the
	// counts show what the requested policy would do if the last of them ended now.
	StoppedBy []string
}

// CountInstants counts a schedule's occurrences in (fromMS, toMS]. more means that it
// stopped early.
type CountInstants func(s *storagev1.Schedule, fromMS, toMS int64) (n uint64, more bool, err error)

// CountEvery counts the instants of an interval schedule.
func CountEvery(e *storagev1.Every, fromMS, toMS int64) uint64 {
	first, ok := gridFrom(e, fromMS+1)
	last, any := gridUpTo(e, toMS)
	if !ok || !any {
		return 0
	}
	return gridCount(e, first, last)
}

// PreviewResume reports what resuming a job at nowMS with the given catch-up policy
// would do. If rule is unspecified, the pause's policy or else the job's applies. ok
// is false if the job does not exist. The logic mirrors continueJob and fireOneShot.
func PreviewResume(
	r Reader, tenant, jobID string, rule storagev1.CatchUp, nowMS int64, count CountInstants,
) (p ResumePreview, ok bool, err error) {
	j := ReadJob(r, tenant, jobID)
	if j == nil || j.State == storagev1.JobState_JOB_STATE_DELETED {
		return p, false, nil
	}
	p.Skipped = map[string]uint64{}
	p.StoppedBy = NewStops(r, tenant).Of(j)
	if j.State != storagev1.JobState_JOB_STATE_PAUSED && !j.Parked {
		return p, true, nil
	}
	p.held(r, tenant, jobID)
	p.ready(r, tenant, jobID, j)
	if isOneShot(j) {
		p.oneShot(j, nowMS)
		return p, true, nil
	}
	if rule == storagev1.CatchUp_CATCH_UP_UNSPECIFIED {
		rule = j.Pause.GetResume()
	}
	return p, true, p.recurring(j, rule, nowMS, count)
}

func (p *ResumePreview) held(r Reader, tenant, jobID string) {
	scanUnder(r, namedKey(KindHeld, tenant, jobID), func(_, _ []byte) bool {
		p.More = p.Held == maxPreviewHeld
		if !p.More {
			p.Held++
		}
		return !p.More
	})
}

// ready counts executions that became ready before the pause. They are held only when
// a worker tries to claim them.
func (p *ResumePreview) ready(r Reader, tenant, jobID string, j *storagev1.Job) {
	c := &occurrenceLister{
		finder: newFinder(r, 0), q: OccurrenceQuery{Tenant: tenant, JobID: jobID, AllKinds: true}, j: j, limit: maxPreviewHeld,
		seeks: maxHistoryRows,
	}
	c.ready()
	p.Held += uint64(min(len(c.items), maxPreviewHeld))
	p.More = p.More || c.end != nil || len(c.items) > maxPreviewHeld
}

// oneShot previews a one-shot job that was paused before it fired.
func (p *ResumePreview) oneShot(j *storagev1.Job, nowMS int64) {
	at := j.Schedule.GetAtMs()
	switch {
	case j.Template == nil || at > nowMS:
	case nowMS-at > missedAfterMS && skipsMissed(j, at, nowMS):
		p.Skipped[whySkippedMissed] = 1
	default:
		p.Fired = 1
	}
}

func (p *ResumePreview) recurring(j *storagev1.Job, rule storagev1.CatchUp, nowMS int64, count CountInstants) error {
	left := runsLeft(j)
	due := nowMS - offsetOf(j)
	if left == 0 || due <= j.WatermarkMs {
		return nil
	}
	if rule == storagev1.CatchUp_CATCH_UP_UNSPECIFIED {
		rule = catchUpOf(j)
	}
	total, more, err := count(j.Schedule, j.WatermarkMs, due)
	p.More = p.More || more
	if err != nil || total == 0 {
		return err
	}
	young := total // those inside the window
	if start := windowStart(j, nowMS); start > j.WatermarkMs {
		if young, _, err = count(j.Schedule, min(start-1, due), due); err != nil {
			return err
		}
	}
	switch {
	case rule == storagev1.CatchUp_CATCH_UP_NONE:
		p.skip(whySkippedPaused, total)
	case young == 0:
		p.skip(whySkippedWindow, total)
	case rule == storagev1.CatchUp_CATCH_UP_ALL:
		p.skip(whySkippedWindow, total-min(young, total))
		p.Fired = min(young, left)
	default:
		p.skip(whyCoalesced, total-1)
		p.Fired = 1
	}
	return nil
}

func (p *ResumePreview) skip(why string, n uint64) {
	if n > 0 {
		p.Skipped[why] += n
	}
}
