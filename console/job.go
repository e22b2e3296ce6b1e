package console

import (
	"cmp"
	"slices"
	"strings"

	"connectrpc.com/connect/v2"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/carillon-scheduler/carillon/cron"
	"github.com/carillon-scheduler/carillon/internal/api/access"
	"github.com/carillon-scheduler/carillon/internal/text/jobtitle"
	v1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// jobView is the data of a job's page. Exactly one of Timeline, Settings and Changes is set.
type jobView struct {
	*v1.Job
	Status  badge
	InWords string
	// JobZone is the time zone of a cron schedule, and otherwise the visitor's.
	JobZone                                    string
	NextRuns                                   []nextRun
	Explanations                               []explanation
	IsRecurring, IsPaused, IsDeleted, CanWrite bool
	CanPause                                   bool

	DefinedSteps []definedStep
	// ContinuesOnFailure is set if the later jobs of its sequence do not wait for its dead letter.
	ContinuesOnFailure bool

	// Execution and Journal are those of a one-shot job, if it has them. They are set only with Timeline.
	Execution *v1.Execution
	Journal   *journalView

	Timeline *timeline
	Settings *jobSettings
	Changes  *jobChanges
}

type nextRun struct {
	Time      *timestamppb.Timestamp
	InJobZone string
}

// jobStop is a pause of a queue or tenant, or a pause rule, that applies to a job.
type jobStop struct{ Kind, Name, Address string }

func jobPage(r *request) error {
	job, err := r.jobOrTombstone()
	if err != nil {
		return r.explainFailedRead(err)
	}
	zone := r.zoneOfJob(job)
	page := jobView{
		Job: job, Status: jobStatus(job), JobZone: zone.Name(), IsRecurring: isRecurring(job),
		IsPaused: job.State == v1.JobState_JOB_STATE_PAUSED, IsDeleted: job.State == v1.JobState_JOB_STATE_DELETED,
		CanPause:     job.State == v1.JobState_JOB_STATE_ACTIVE,
		DefinedSteps: definedSteps(job), ContinuesOnFailure: job.SequenceOnFailure == v1.SequenceOnFailure_SEQUENCE_ON_FAILURE_CONTINUE,
	}
	if !page.IsDeleted {
		page.InWords, page.CanWrite = describeSchedule(job.Schedule), r.can(access.Write, r.tenant, job.Queue)
		// The page has its own notice and button for the job's pause.
		page.Explanations = slices.DeleteFunc(r.explain(job.Id, ""), func(e explanation) bool { return e.Reason == v1.Reason_REASON_JOB_PAUSED })
	}
	for _, next := range job.NextTimes {
		page.NextRuns = append(page.NextRuns, nextRun{next.Time, formatWithOffset(next.Time, zone)})
	}
	if page.NextRuns == nil && job.NextTime != nil && job.State == v1.JobState_JOB_STATE_ACTIVE {
		page.NextRuns = []nextRun{{job.NextTime, formatWithOffset(job.NextTime, zone)}}
	}
	switch view := r.value("view"); {
	case view == "changes":
		page.Changes, err = loadJobChanges(r, job.Id)
	case view == "settings" && !page.IsDeleted:
		page.Settings = newJobSettings(r, job)
	default:
		page.Timeline, err = jobTimeline{r: r, job: job, zone: zone}.load()
	}
	if err != nil {
		return err
	}
	if page.Timeline != nil && job.Schedule.GetAt() != nil {
		page.Execution = r.scheduledExecution(job, page.Timeline.Rows)
		page.Journal = loadJournal(r, page.Execution)
	}
	return r.render("job", "Job "+truncate(140, jobtitle.Of(job.Summary, job.Id)), page)
}

// explainFailedRead adds the cause to the error of a job that cannot be read because its shard has no leader.
func (r *request) explainFailedRead(err error) error {
	if connect.CodeOf(err) != connect.CodeUnavailable {
		return err
	}
	p := problemOf(err)
	if found := r.explain(r.value("id"), ""); len(found) > 0 && found[0].Reason == v1.Reason_REASON_NO_LEADER {
		p.Message, p.Hint = found[0].Message, found[0].Remedy+": "+found[0].Command
	}
	return p
}

// requestedJob returns the job that the parameter "id" names, for a page that does not show its payload.
func (r *request) requestedJob() (*v1.Job, error) {
	res, err := callRedacted(r, r.api.Jobs.GetJob, &v1.GetJobRequest{Tenant: r.tenant, Id: r.value("id")})
	return res.GetJob(), err
}

// jobOrTombstone returns the job for its own page, or the id and state of a deleted job whose timeline is still kept.
func (r *request) jobOrTombstone() (*v1.Job, error) {
	get := callForNames[v1.GetJobRequest, v1.GetJobResponse]
	if r.value("view") == "settings" {
		get = call
	}
	res, err := get(r, r.api.Jobs.GetJob, &v1.GetJobRequest{Tenant: r.tenant, Id: r.value("id"), WithSummary: true})
	if connect.CodeOf(err) != connect.CodeNotFound {
		return res.GetJob(), err
	}
	if _, listErr := callRedacted(r, r.api.Jobs.ListOccurrences, &v1.ListOccurrencesRequest{Tenant: r.tenant, Id: r.value("id"), PageSize: 1}); listErr != nil {
		p := problemOf(err)
		p.Hint = "It may belong to another tenant. A job that ran once is removed at the end of its retention period."
		return nil, p
	}
	return &v1.Job{Id: r.value("id"), Tenant: r.tenant, State: v1.JobState_JOB_STATE_DELETED}, nil
}

func isRecurring(job *v1.Job) bool {
	return job.Schedule.GetCron() != nil || job.Schedule.GetEvery() != nil
}

// zoneOfJob returns the time zone of a cron job. Other jobs have none, and get the visitor's.
func (r *request) zoneOfJob(job *v1.Job) *cron.Zone {
	if c := job.Schedule.GetCron(); c != nil {
		if zone, err := cron.LoadZone(cmp.Or(c.Zone, "UTC")); err == nil {
			return zone
		}
	}
	return r.zone
}

// jobStatus returns a job's state, with the reason to show if it has no next runs.
func jobStatus(job *v1.Job) badge {
	state, reason := job.State, "The next time has not been computed yet."
	switch {
	case state == v1.JobState_JOB_STATE_DELETED:
		reason = "This job was deleted. Its timeline is kept for at least a day."
	case state == v1.JobState_JOB_STATE_EXHAUSTED:
		reason = "The schedule has no more times."
	case state == v1.JobState_JOB_STATE_PAUSED, len(job.StoppedBy) > 0:
		state, reason = v1.JobState_JOB_STATE_PAUSED, "Nothing runs until the pause ends."
	}
	return badgeOf(state).because(reason)
}

// jobStops describes the values of Job.stopped_by.
func (r *request) jobStops(subjects []string) []jobStop {
	var stops []jobStop
	for _, subject := range subjects {
		kind, name, _ := strings.Cut(subject, ":")
		stop := jobStop{"the pause of " + kind, name, r.subjectAddress(kind, name)}
		if kind == "rule" {
			stop.Kind = "the pause rule"
		}
		stops = append(stops, stop)
	}
	return stops
}
