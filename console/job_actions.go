package console

import (
	"cmp"
	"strconv"
	"strings"

	"connectrpc.com/connect/v2"
	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/carillon-scheduler/carillon/internal/api/access"
	v1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// jobAddress returns the address of the page of the job that the parameter "id" names.
func (r *request) jobAddress() string { return r.link("job", "id", r.value("id")) }

// actorName returns the visitor's name for records such as Job.paused_by.
func (r *request) actorName() string {
	if r.principal.Name == access.Anonymous {
		return "console"
	}
	const maxBytes = 256
	return strings.ToValidUTF8(r.principal.Name[:min(len(r.principal.Name), maxBytes)], "")
}

var jobResumeRules = map[string]v1.CatchUp{
	"": v1.CatchUp_CATCH_UP_UNSPECIFIED, "none": v1.CatchUp_CATCH_UP_NONE, "latest": v1.CatchUp_CATCH_UP_LATEST, "all": v1.CatchUp_CATCH_UP_ALL,
}

func jobResumeRule(r *request) (v1.CatchUp, error) {
	rule, exists := jobResumeRules[r.value("missed")]
	if !exists {
		return 0, badInput(`the choice for missed runs must be "none", "latest" or "all"`)
	}
	return rule, nil
}

// readPause returns the resume rule and the end, if any, from the form that pauses a job, queue or tenant.
func readPause(r *request) (v1.CatchUp, *timestamppb.Timestamp, error) {
	rule, err := jobResumeRule(r)
	if err != nil || r.value("until") == "" {
		return rule, nil, err
	}
	until, err := parseWallTime("the end of the pause", r.value("until"), r.zone)
	return rule, timestamppb.New(until.first), err
}

func pauseJob(r *request) error {
	rule, until, err := readPause(r)
	if err != nil {
		return err
	}
	req := &v1.PauseJobRequest{
		Tenant: r.tenant, Id: r.value("id"), IdempotencyKey: r.requestID(),
		Reason: r.value("reason"), PausedBy: r.actorName(), ResumeRule: rule, Until: until,
	}
	if _, err := callRedacted(r, r.api.Jobs.PauseJob, req); err != nil {
		return err
	}
	return r.done(r.jobAddress(), "The job is paused. Executions that are running continue.")
}

// resumePreview is the data of the page that shows what resuming a job would do.
type resumePreview struct {
	*v1.PreviewResumeResponse
	Job *v1.Job
	// DefaultRule is what happens to missed runs unless the visitor chooses otherwise.
	DefaultRule                     string
	Skips                           []fact
	Stops                           []jobStop
	IsRecurring, IsPaused, CanWrite bool
}

func resumeJobPage(r *request) error {
	rule, err := jobResumeRule(r)
	if err != nil {
		return err
	}
	job, err := r.requestedJob()
	if err != nil {
		return err
	}
	res, err := call(r, r.api.Jobs.PreviewResume, &v1.PreviewResumeRequest{Tenant: r.tenant, Id: job.Id, ResumeRule: rule})
	if err != nil {
		return err
	}
	page := resumePreview{
		PreviewResumeResponse: res, Job: job, DefaultRule: catchUpInWords[cmp.Or(job.ResumeRule, job.CatchUp)], Stops: r.jobStops(res.StoppedBy),
		IsRecurring: isRecurring(job), IsPaused: job.State == v1.JobState_JOB_STATE_PAUSED, CanWrite: r.can(access.Write, r.tenant, job.Queue),
	}
	for _, skipped := range res.Skipped {
		page.Skips = append(page.Skips, fact{plural(skipped.Count, "run"), skipReason(strings.TrimPrefix(skipped.Why, "skipped_"))})
	}
	return r.render("job-resume", "Resume "+job.Id, page)
}

func resumeJob(r *request) error {
	rule, err := jobResumeRule(r)
	if err != nil {
		return err
	}
	res, err := callRedacted(r, r.api.Jobs.ResumeJob, &v1.ResumeJobRequest{Tenant: r.tenant, Id: r.value("id"), ResumeRule: rule, IdempotencyKey: r.requestID()})
	if err != nil {
		return err
	}
	if len(res.Job.StoppedBy) > 0 {
		return r.done(r.jobAddress(), "The job's own pause has ended, but another pause still applies.")
	}
	return r.done(r.jobAddress(), "The job is resumed.")
}

// runJobEarly reschedules a waiting one-shot job, which a trigger would run twice.
func runJobEarly(r *request) error {
	now := &v1.Schedule{When: &v1.Schedule_Delay{Delay: durationpb.New(0)}}
	req := &v1.UpdateJobRequest{Tenant: r.tenant, Id: r.value("id"), Job: &v1.JobPatch{Schedule: now}, IdempotencyKey: r.requestID()}
	if _, err := callRedacted(r, r.api.Jobs.UpdateJob, req); err != nil {
		return err
	}
	return r.done(r.jobAddress(), "The job is due now, instead of at its scheduled time.")
}

func runJobNow(r *request) error {
	if r.value("early") != "" {
		return runJobEarly(r)
	}
	res, err := call(r, r.api.Jobs.TriggerJob, &v1.TriggerJobRequest{Tenant: r.tenant, Id: r.value("id"), IdempotencyKey: r.requestID()})
	if err != nil {
		return err
	}
	return r.done(r.link("execution", "id", res.ExecutionId), "This extra run was created. The job's schedule is unchanged.")
}

func deleteJob(r *request) error {
	if !r.isConfirmed() {
		job, err := r.requestedJob()
		if err != nil {
			return err
		}
		return r.confirm(confirmation{
			Title: "Delete job " + job.Id + "?", Button: "Delete the job", IsDestructive: true,
			Text: []string{
				"Its pending executions are cancelled, and workers are asked to stop the running ones. This cannot be undone.",
				"To stop the job only for a while, pause it instead.",
			},
			Facts:  []fact{{"Tenant", job.Tenant}, {"Queue", job.Queue}, {"Schedule", describeSchedule(job.Schedule)}},
			Fields: pairs("version", strconv.FormatUint(job.Version, 10), "incarnation", strconv.FormatUint(job.Incarnation, 10)),
		})
	}
	version, err := strconv.ParseUint(r.value("version"), 10, 64)
	if err != nil {
		return badInput("the confirmation does not say which version of the job to delete")
	}
	// Versions start at 1 again when an id is reused. A job that is gone is left to DeleteJob, which recognizes a repeated form.
	switch job, err := r.requestedJob(); {
	case err != nil && connect.CodeOf(err) != connect.CodeNotFound:
		return err
	case err == nil && strconv.FormatUint(job.Incarnation, 10) != r.value("incarnation"):
		return connect.NewError(connect.CodeAborted, "another job has been created with this id; it was not deleted")
	}
	req := &v1.DeleteJobRequest{Tenant: r.tenant, Id: r.value("id"), ExpectedVersion: version, IdempotencyKey: r.requestID()}
	if _, err := callRedacted(r, r.api.Jobs.DeleteJob, req); err != nil {
		return err
	}
	return r.done(r.link("jobs"), "Job %s was deleted.", req.Id)
}
