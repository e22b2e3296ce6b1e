package query

import (
	"github.com/carillon-scheduler/carillon/fsm/bound"
	"github.com/carillon-scheduler/carillon/fsm/keys"
	"github.com/carillon-scheduler/carillon/fsm/rows"
	"github.com/carillon-scheduler/carillon/fsm/search"
	"github.com/carillon-scheduler/carillon/fsm/series"
	"github.com/carillon-scheduler/carillon/fsm/settings"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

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

// PreviewResume reports what resuming a job at nowMS with the given catch-up policy
// would do. If rule is unspecified, the pause's policy or else the job's applies. ok
// is false if the job does not exist.
//
// It mirrors recurring.Scheduler.Continue and
// executions.Starter.FireOneShot.
func PreviewResume(
	r rows.Reader, tenant, jobID string, rule storagev1.CatchUp, nowMS int64, count CountInstants,
) (p ResumePreview, ok bool, err error) {
	j := rows.ReadJob(r, tenant, jobID)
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
	if series.IsOneShot(j) {
		p.oneShot(j, nowMS)
		return p, true, nil
	}
	if rule == storagev1.CatchUp_CATCH_UP_UNSPECIFIED {
		rule = j.Pause.GetResume()
	}
	return p, true, p.recurring(j, rule, nowMS, count)
}

func (p *ResumePreview) held(r rows.Reader, tenant, jobID string) {
	f := search.NewFinder(r, maxHistoryRows)
	rows.ScanPrefix(r, keys.OfJob(keys.KindHeld, tenant, jobID), func(_, value []byte) bool {
		p.More = p.Held == maxPreviewHeld || !f.Spend()
		if !p.More && !rows.AwaitsOthers(rows.StateIn(value)) {
			p.Held++
		}
		return !p.More
	})
}

// ready counts executions that became ready before the pause. They are held only when
// a worker tries to claim them.
func (p *ResumePreview) ready(r rows.Reader, tenant, jobID string, j *storagev1.Job) {
	c := &occurrenceLister{
		Finder: search.NewFinder(r, 0), q: OccurrenceQuery{Tenant: tenant, JobID: jobID, AllKinds: true}, j: j, limit: maxPreviewHeld,
		seeks: maxHistoryRows, withSteps: true,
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
	case nowMS-at > bound.MissedAfterMS && series.SkipsMissed(j, at, nowMS):
		p.Skipped[series.WhySkippedMissed] = 1
	default:
		p.Fired = 1
	}
}

func (p *ResumePreview) recurring(j *storagev1.Job, rule storagev1.CatchUp, nowMS int64, count CountInstants) error {
	left := series.RunsLeft(j)
	due := nowMS - series.Offset(j)
	if left == 0 || due <= j.WatermarkMs {
		return nil
	}
	if rule == storagev1.CatchUp_CATCH_UP_UNSPECIFIED {
		rule = series.CatchUpOf(j)
	}
	total, more, err := count(j.Schedule, j.WatermarkMs, due)
	p.More = p.More || more
	if err != nil || total == 0 {
		return err
	}
	young := total // those inside the window
	if start := series.WindowStart(j, nowMS); start > j.WatermarkMs {
		if young, _, err = count(j.Schedule, min(start-1, due), due); err != nil {
			return err
		}
	}
	switch {
	case rule == storagev1.CatchUp_CATCH_UP_NONE:
		p.skip(series.WhySkippedPaused, total)
	case young == 0:
		p.skip(series.WhySkippedWindow, total)
	case rule == storagev1.CatchUp_CATCH_UP_ALL:
		p.skip(series.WhySkippedWindow, total-min(young, total))
		p.Fired = min(young, left)
	default:
		p.skip(series.WhyCoalesced, total-1)
		p.Fired = 1
	}
	return nil
}

func (p *ResumePreview) skip(why string, n uint64) {
	if n > 0 {
		p.Skipped[why] += n
	}
}

// Stops determines which queue, tenant and rule pauses stop a tenant's jobs. It reads
// each settings row once, and is valid as long as its Reader is.
type Stops struct {
	r      rows.Reader
	tenant string
	// paused caches, by name, whether a queue is paused.
	paused map[string]bool
	ofAll  []string
	rules  []*storagev1.PauseRule
}

// NewStops reads the tenant's settings and the rules.
func NewStops(r rows.Reader, tenant string) *Stops {
	s := &Stops{r: r, tenant: tenant, paused: map[string]bool{}}
	if t := settings.ReadTenant(r, tenant); settings.TenantPaused(t) {
		stop := settings.PauseOfTenant(t)
		s.ofAll = append(s.ofAll, stop.String())
	}
	settings.ScanPauseRules(r, func(rule *storagev1.PauseRule) {
		if settings.RulePauses(rule) {
			s.rules = append(s.rules, rule)
		}
	})
	return s
}

// Of lists the pauses that stop a job, in the order queue:NAME, tenant:NAME, rule:ID.
func (s *Stops) Of(j *storagev1.Job) (by []string) {
	queue := rows.JobQueue(j)
	paused, known := s.paused[queue]
	if !known {
		paused = settings.QueuePaused(settings.ReadQueue(s.r, queue))
		s.paused[queue] = paused
	}
	if paused {
		by = append(by, (&settings.Pause{Scope: keys.ScopeQueue, Name: queue}).String())
	}
	by = append(by, s.ofAll...)
	for _, rule := range s.Rules(j) {
		stop := settings.PauseOfRule(rule)
		by = append(by, stop.String())
	}
	return by
}

// Rules returns the pause rules that stop a job.
func (s *Stops) Rules(j *storagev1.Job) (matching []*storagev1.PauseRule) {
	for _, rule := range s.rules {
		if settings.RuleMatches(rule, s.tenant, j.Labels) {
			matching = append(matching, rule)
		}
	}
	return matching
}

// PausedExecution reports whether a pause of its job, its queue or its tenant, or a
// pause rule, keeps an execution from starting.
func PausedExecution(r rows.Reader, e *storagev1.Execution) bool {
	j := rows.ReadJob(r, e.Tenant, e.JobId)
	return j.GetState() == storagev1.JobState_JOB_STATE_PAUSED ||
		len(NewStops(r, e.Tenant).Of(&storagev1.Job{Template: e.Template, Labels: j.GetLabels()})) > 0
}

// PauseRulesChangedMS returns the last time up to nowMS at which a pause rule for a tenant
// was changed, deleted or expired.
func PauseRulesChangedMS(r rows.Reader, tenant string, nowMS int64) (atMS int64) {
	settings.ScanPauseRules(r, func(rule *storagev1.PauseRule) {
		if rule.Tenant == "" || rule.Tenant == tenant {
			atMS = max(atMS, rule.UpdatedMs)
			if until := rule.Pause.GetUntilMs(); until <= nowMS {
				atMS = max(atMS, until)
			}
		}
	})
	return atMS
}
