package console

import (
	"fmt"
	"maps"
	"net/http"
	"slices"
	"strconv"

	"connectrpc.com/connect/v2"
	"google.golang.org/protobuf/types/known/fieldmaskpb"

	"github.com/carillon-scheduler/carillon/console/internal/jobform"
	"github.com/carillon-scheduler/carillon/cron"
	"github.com/carillon-scheduler/carillon/internal/api/access"
	v1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// editedJob is what the form remembers, in hidden fields, of the job that it edits. It is zero for a new job.
type editedJob struct {
	ID                         string
	version, incarnation, runs uint64
	// IsRedacted is set if the visitor may not read the payload and headers, and HasFired for a one-shot job that fell due.
	IsRedacted, HasFired bool
	// hasHiddenSteps is set for a workflow whose steps the form shows without their payloads and headers.
	isInSequence, hasHiddenSteps bool
}

func editedJobOf(job *v1.Job) editedJob {
	return editedJob{
		ID: job.Id, version: job.Version, incarnation: job.Incarnation, runs: job.Runs, IsRedacted: job.Redacted,
		HasFired:     job.Schedule.GetAt() != nil && job.State == v1.JobState_JOB_STATE_EXHAUSTED,
		isInSequence: job.SequenceKey != "", hasHiddenSteps: job.Redacted && len(job.Steps) > 0,
	}
}

// submittedJob is the inverse of editedJob.params.
func submittedJob(r *request) editedJob {
	number := func(name string) uint64 {
		n, _ := strconv.ParseUint(r.value(name), 10, 64) // a malformed version is 0, which saveJob treats as out of date
		return n
	}
	return editedJob{
		ID: r.value("job"), version: number("version"), incarnation: number("incarnation"), runs: number("runs"),
		IsRedacted: r.value("redacted") == "true", HasFired: r.value("fired") == "true",
		isInSequence: r.value("in_sequence") == "true", hasHiddenSteps: r.value("hidden_steps") == "true",
	}
}

func (j editedJob) params() map[string]string {
	return map[string]string{
		"job": j.ID, "version": fmt.Sprint(j.version), "incarnation": fmt.Sprint(j.incarnation), "runs": fmt.Sprint(j.runs),
		"redacted": fmt.Sprint(j.IsRedacted), "fired": fmt.Sprint(j.HasFired),
		"in_sequence": fmt.Sprint(j.isInSequence), "hidden_steps": fmt.Sprint(j.hasHiddenSteps),
	}
}

// jobEditor is the data of the page "job-edit".
type jobEditor struct {
	Job     editedJob
	Form    *jobform.Form
	Preview schedulePreview
	// Problem is an error that belongs to no field.
	Problem *problem
	// IsOutdated is set if someone else changed the job while the form was open, and Differences lists what they changed.
	IsOutdated  bool
	Differences []jobform.Difference
	// RequestID repeats the idempotency key of a submission whose outcome is unknown.
	RequestID string
}

// Hidden returns the form's own hidden fields.
func (e *jobEditor) Hidden() map[string]string {
	hidden := e.Form.Hidden()
	if e.Job.ID != "" {
		maps.Copy(hidden, e.Job.params())
	}
	return hidden
}

// Inputs returns the named fields.
func (e *jobEditor) Inputs(names ...string) (inputs []jobform.Input) {
	for _, name := range names {
		in := e.Form.Input(name)
		switch {
		case e.Job.IsRedacted && (name == "payload" || name == "payload_ref" || name == "headers"):
			in.Placeholder = "hidden"
			in.Hint = "You may not read this. Leave it empty to keep what is stored; what you enter replaces it."
		case name == "steps" && e.Job.hasHiddenSteps:
			in.IsReadOnly, in.Hint = true, "You may not read the payloads and headers of these steps. They cannot be edited here, because that would remove them."
		case name == "queue" && e.Job.isInSequence:
			in.IsReadOnly, in.Hint = true, "A job in a sequence cannot move to another queue."
		case name == "kind" && e.Job.ID != "": // a one-shot job cannot become a recurring one, or the reverse
			in.Options = slices.DeleteFunc(slices.Clone(in.Options), func(o jobform.Option) bool {
				return (o.Value == jobform.Once) != (in.Value == jobform.Once)
			})
		}
		inputs = append(inputs, in)
	}
	return inputs
}

// Sections returns the folded parts of the form.
func (*jobEditor) Sections() []jobform.Section {
	return []jobform.Section{jobform.Retries, jobform.MissedRuns, jobform.Other}
}

// InputsOf returns the fields of a section.
func (e *jobEditor) InputsOf(s jobform.Section) []jobform.Input { return e.Inputs(s.Names()...) }

// NeedsAttention reports whether a folded section must be open, because a field has an error or the user has typed into it.
func (e *jobEditor) NeedsAttention(inputs []jobform.Input) bool {
	return slices.ContainsFunc(inputs, func(in jobform.Input) bool { return in.Error != "" || in.IsEdited })
}

// Zones returns the suggestions for the time zone.
func (*jobEditor) Zones() []string { return cron.ZoneNames() }

func jobEditPage(r *request) error {
	editor, queue := &jobEditor{Form: jobform.New(r.value("queue"), r.zone.Name())}, access.Any
	if id := r.value("id"); id != "" {
		res, err := call(r, r.api.Jobs.GetJob, &v1.GetJobRequest{Tenant: r.tenant, Id: id})
		if err != nil {
			return err
		}
		editor.Job, editor.Form, queue = editedJobOf(res.Job), jobform.Open(res.Job, r.zone.Name()), res.Job.Queue
	}
	if !r.can(access.Write, r.tenant, queue) {
		return connect.Errorf(connect.CodePermissionDenied, "you may not create or edit jobs here, in the tenant %s", r.tenant)
	}
	return editor.render(r, http.StatusOK)
}

// RetrySection returns the section that has the retry policy.
func (*jobEditor) RetrySection() jobform.Section { return jobform.Retries }

func (e *jobEditor) render(r *request, status int) error {
	e.Preview = previewForm(r, e.Form, e.Job)
	title := "New job"
	if e.Job.ID != "" {
		title = "Edit " + e.Job.ID
	}
	return r.renderStatus(status, "job-edit", title, e)
}

// saveJob creates or updates a job. Whatever goes wrong, it shows the form again with what was typed.
func saveJob(r *request) error {
	e := &jobEditor{Job: submittedJob(r), Form: jobform.Read(r.form)}
	switch {
	case r.value("preview") != "": // the button for browsers without the script
		return e.render(r, http.StatusOK)
	case e.Job.ID == "":
		return e.create(r)
	}
	return e.update(r)
}

func (e *jobEditor) create(r *request) error {
	spec, ok := e.Form.Spec()
	if !ok {
		return e.render(r, http.StatusBadRequest)
	}
	spec.Tenant = r.tenant
	res, err := call(r, r.api.Jobs.CreateJob, &v1.CreateJobRequest{Job: spec, IdempotencyKey: r.requestID()})
	switch {
	case err == nil:
		return r.done(r.link("job", "id", res.Id), "Created the job %s.", res.Id)
	case connect.CodeOf(err) != connect.CodeAlreadyExists:
		return e.reject(r, err)
	case spec.Id != "":
		e.Form.Reject("id", "A job with this ID already exists. Choose another ID, or edit that job.")
	default:
		e.Problem = &problem{Title: "This form has already created a job", Hint: "Submit it again to create another one."}
	}
	return e.render(r, http.StatusConflict)
}

func (e *jobEditor) update(r *request) error {
	patch, mask, ok := e.Form.Update()
	if !ok {
		return e.render(r, http.StatusBadRequest)
	}
	exit := r.editorExit(e.Job.ID)
	if len(mask) == 0 {
		return r.done(exit, "You changed nothing, so the job is as it was.")
	}
	// Versions start again when a job is deleted and created, so the version alone does not identify what the form showed.
	stored, err := callRedacted(r, r.api.Jobs.GetJob, &v1.GetJobRequest{Tenant: r.tenant, Id: e.Job.ID})
	if err != nil {
		return e.reject(r, err)
	}
	if stored.Job.Incarnation != e.Job.incarnation || e.Job.version == 0 {
		return e.rebase(r)
	}
	update := &v1.UpdateJobRequest{
		Tenant: r.tenant, Id: e.Job.ID, Job: patch, UpdateMask: &fieldmaskpb.FieldMask{Paths: mask},
		ExpectedVersion: e.Job.version, IdempotencyKey: r.requestID(),
	}
	_, err = callRedacted(r, r.api.Jobs.UpdateJob, update)
	// The second code means that the user went back to a form that had been saved, and changed it again.
	if code := connect.CodeOf(err); code == connect.CodeAborted || code == connect.CodeAlreadyExists {
		return e.rebase(r)
	}
	if err != nil {
		return e.reject(r, err)
	}
	return r.done(exit, "Saved the job %s.", e.Job.ID)
}

// rebase shows the job as it is now with the user's changes on top, for the user to check and save again.
func (e *jobEditor) rebase(r *request) error {
	res, err := call(r, r.api.Jobs.GetJob, &v1.GetJobRequest{Tenant: r.tenant, Id: e.Job.ID})
	if err != nil {
		return e.reject(r, err)
	}
	stored := res.Job
	e.Job, e.IsOutdated = editedJobOf(stored), true
	e.Form, e.Differences = e.Form.Rebase(stored)
	return e.render(r, http.StatusConflict)
}

// reject shows the form again with an error of the API.
func (e *jobEditor) reject(r *request, err error) error {
	p := problemOf(err)
	if !placeViolations(e.Form, p) {
		e.Problem = p
	}
	if p.Status >= http.StatusInternalServerError {
		e.RequestID = r.value(requestIDField)
	}
	return e.render(r, p.Status)
}

// placeViolations puts an error's violations beside their fields. It reports whether they say all that there is to say.
func placeViolations(form *jobform.Form, p *problem) bool {
	isPlaced := len(p.Fields) > 0 && p.Status == http.StatusBadRequest
	if !isPlaced {
		return false
	}
	for _, path := range slices.Sorted(maps.Keys(p.Fields)) {
		isPlaced = form.RejectPath(path, p.Fields[path]) && isPlaced
	}
	return isPlaced
}
