package jobfiles

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"google.golang.org/protobuf/proto"

	"github.com/carillon-scheduler/carillon/cli/internal/cell"
	"github.com/carillon-scheduler/carillon/cli/internal/cmd"
	"github.com/carillon-scheduler/carillon/cli/internal/exit"
	"github.com/carillon-scheduler/carillon/cli/internal/manifest"
	"github.com/carillon-scheduler/carillon/cli/internal/output"
	"github.com/carillon-scheduler/carillon/client"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// planOf computes the step for each job and for each deletion of --prune. For a dry run it also previews the fire times. If any
// job is invalid, it returns no plan and one error that lists them all.
func planOf(ctx context.Context, c *cmd.Call, jobs []manifest.Job) (*plan, error) {
	plan, err := compare(ctx, c.Client, jobs, c.Print.Bar(int64(len(jobs)), "comparing"))
	if err != nil {
		return nil, err
	}
	if err := plan.faults(); err != nil {
		return nil, err
	}
	if c.Bool("prune") {
		deletions, err := pruned(ctx, c, jobs)
		if err != nil {
			return nil, err
		}
		plan.steps = append(plan.steps, deletions...)
	}
	if !c.Bool("dry-run") {
		return plan, nil
	}
	bar := c.Print.Bar(int64(len(plan.steps)), "previewing")
	return plan, inRounds(ctx, c.Client, plan.steps, bar, func(api *caller, s *step) (err error) {
		s.fires, err = firesOf(api, s)
		return err
	})
}

// compare returns a plan with a step for each job. The steps of invalid jobs have an error.
func compare(ctx context.Context, api *client.Client, jobs []manifest.Job, bar output.Progress) (*plan, error) {
	plan := &plan{broken: map[sequenceID]bool{}}
	for _, job := range jobs {
		plan.steps = append(plan.steps, &step{job: job})
	}
	return plan, inRounds(ctx, api, plan.steps, bar, func(api *caller, s *step) error { return s.decide(api) })
}

// decide chooses the step's action. It has the server validate the file's job, and compares the result with the stored job.
func (s *step) decide(api *caller) error {
	if s.job.Spec.GetSchedule() == nil {
		s.err = &exit.UsageError{Text: "has no schedule, so it would run again whenever the file is applied after its retention has ended; " +
			"give it schedule.at, every or cron, or enqueue it with 'carillon jobs import'"}
		return nil
	}
	if s.job.Spec.GetSequenceKey() != "" {
		return s.decideInSequence(api)
	}
	planned, err := api.putJob(&carillonv1.PutJobRequest{
		Id: s.id(), Job: s.job.Spec, ValidateOnly: true,
	})
	switch {
	case errors.Is(err, client.ErrInvalid), errors.Is(err, client.ErrFailedPrecondition):
		s.err = err
		return nil
	case err != nil:
		return fmt.Errorf("check job %s: %w", s.id(), err)
	}
	if planned.GetOutcome() != carillonv1.PutOutcome_PUT_OUTCOME_CREATED {
		current, err := api.getJob(&carillonv1.GetJobRequest{Id: s.id(), Tenant: s.tenant()})
		switch {
		case errors.Is(err, client.ErrNotFound): // deleted meanwhile
		case err != nil:
			return fmt.Errorf("read job %s: %w", s.id(), err)
		default:
			s.current = current
		}
	}
	specOf := SpecIn
	if inheritsRetry(s.current) || inheritsRetry(planned.GetJob()) || changesOnlyOwnRetry(s.current, planned) {
		specOf = ownSpecIn
	}
	s.planned = specOf(planned.GetJob())
	if planned.GetJob().GetRedacted() {
		s.planned = withProtectedFields(s.planned, s.job.Spec)
	}
	if !s.current.GetRedacted() {
		s.changes = manifest.Compare(specOf(s.current), s.planned)
	} else if s.changes, err = s.compareRedacted(api, specOf(s.current), planned.GetOutcome()); err != nil {
		return err
	}
	s.chooseAction(planned.GetJob())
	return nil
}

// chooseAction sets the action or the error, once the current job and the changes are known.
func (s *step) chooseAction(planned *carillonv1.Job) {
	version := s.job.Version
	switch {
	case s.current == nil && version != 0:
		s.err = fmt.Errorf("%w: the file expects version %d, but the job does not exist", client.ErrVersionConflict, version)
	case s.current == nil && s.job.Spec.GetSchedule() != nil && isPast(planned):
		s.action, s.changes = actionPast, nil
	case s.current == nil:
		s.action, s.changes = actionCreate, nil
	case len(s.changes) == 0:
		s.action = actionUnchanged
	case version != 0 && version != s.current.GetVersion():
		s.err = fmt.Errorf("%w: the file expects version %d, but the job is at version %d", client.ErrVersionConflict, version, s.current.GetVersion())
	default:
		s.action = actionUpdate
	}
}

// isPast reports whether job is a one-shot job that would never fire because its time has passed.
func isPast(job *carillonv1.Job) bool {
	_, once := job.GetSchedule().GetWhen().(*carillonv1.Schedule_At)
	return once && job.GetNextTime() == nil
}

// SpecIn extracts the definition of a job. It relies on Job and JobSpec using the same field numbers. A unique or debounce key
// is not part of its definition.
func SpecIn(job *carillonv1.Job) *carillonv1.JobSpec {
	spec := new(carillonv1.JobSpec)
	from, to := job.ProtoReflect(), spec.ProtoReflect()
	fields := to.Descriptor().Fields()
	for i := range fields.Len() {
		source := from.Descriptor().Fields().ByNumber(fields.Get(i).Number())
		if job != nil && source != nil && from.Has(source) {
			to.Set(fields.Get(i), from.Get(source))
		}
	}
	spec.UniqueKey, spec.DebounceKey, spec.StrictOverlap = "", "", false
	return proto.CloneOf(spec)
}

// planError lists the steps that cannot be executed. The first one determines the exit code.
type planError struct{ steps []*step }

func (e *planError) Error() string { return strings.Join(e.Lines(), "\n") }

// Lines returns a line per job, at most twenty.
func (e *planError) Lines() []string {
	const most = 20
	lines := []string{"nothing was changed"}
	for _, s := range e.steps[:min(len(e.steps), most)] {
		lines = append(lines, s.failure())
	}
	if more := len(e.steps) - most; more > 0 {
		lines = append(lines, fmt.Sprintf("and %d more", more))
	}
	return lines
}

func (e *planError) Unwrap() error { return e.steps[0].err }

// failure formats the step's error, prefixed with the job's location and ID.
func (s *step) failure() string {
	where := s.id() + ": "
	if s.source() != "" {
		where = s.source() + ": " + where
	}
	return where + s.reason()
}

// reason formats the step's error.
func (s *step) reason() string {
	var failed *client.Error
	switch {
	case !errors.As(s.err, &failed):
		return s.err.Error()
	case len(failed.Violations) == 0:
		return failed.Message
	}
	var all []string
	for _, v := range failed.Violations {
		all = append(all, fieldInFile(v.Field)+" "+v.Description)
	}
	return strings.Join(all, "; ")
}

// fieldInFile converts a request's field path to its spelling in a file, such as job.catch_up to catchUp.
func fieldInFile(path string) string {
	words := strings.Split(strings.TrimPrefix(path, "job."), "_")
	for i, w := range words[1:] {
		words[i+1] = strings.ToUpper(w[:min(1, len(w))]) + w[min(1, len(w)):]
	}
	return strings.Join(words, "")
}

func (p *plan) faults() error {
	failed := slices.DeleteFunc(slices.Clone(p.steps), func(s *step) bool { return s.err == nil })
	if len(failed) == 0 {
		return nil
	}
	return &planError{steps: failed}
}

// pruned returns a deletion for each job of the tenant that matches the labels and is in no file. It skips one-shot jobs that
// have already fired, because retention removes those.
func pruned(ctx context.Context, c *cmd.Call, jobs []manifest.Job) (deletions []*step, err error) {
	kept := make(map[string]bool, len(jobs))
	for _, job := range jobs {
		if job.Spec.GetTenant() == c.Tenant {
			kept[storedID(job.Spec)] = true
		}
	}
	for job, err := range c.Client.ListJobs(ctx, &carillonv1.ListJobsRequest{
		Tenant: c.Tenant, Label: c.StringSlice("label"), PageSize: 1000,
	}) {
		if err != nil {
			return nil, fmt.Errorf("list jobs to prune: %w", err)
		}
		if !kept[job.GetId()] && !isHistory(job) {
			deletions = append(deletions, &step{action: actionDelete, current: job})
		}
	}
	slices.SortFunc(deletions, func(a, b *step) int { return strings.Compare(a.id(), b.id()) })
	return deletions, warnOfReleased(ctx, c, deletions)
}

// isPaused reports whether the job is paused.
func isPaused(job *carillonv1.Job) bool {
	return job.GetState() == carillonv1.JobState_JOB_STATE_PAUSED
}

// isHistory reports whether job is a one-shot job that has already fired.
func isHistory(job *carillonv1.Job) bool {
	_, once := job.GetSchedule().GetWhen().(*carillonv1.Schedule_At)
	return once && job.GetState() == carillonv1.JobState_JOB_STATE_EXHAUSTED
}

const protectedFields = "payload, payloadRef or headers"

// withProtectedFields sets the fields of spec that the server redacts to those of from, and returns spec.
func withProtectedFields(spec, from *carillonv1.JobSpec) *carillonv1.JobSpec {
	spec.Payload, spec.PayloadRef, spec.Headers = from.GetPayload(), from.GetPayloadRef(), from.GetHeaders()
	for _, step := range spec.Steps {
		if i := slices.IndexFunc(from.GetSteps(), func(s *carillonv1.Step) bool { return s.GetName() == step.GetName() }); i >= 0 {
			step.Payload, step.Headers = from.Steps[i].Payload, from.Steps[i].Headers
		}
	}
	return spec
}

// compareRedacted returns the changes to a stored job whose protected fields are hidden. Only the server can compare those.
// outcome is its verdict on the whole planned job.
func (s *step) compareRedacted(api *caller, current *carillonv1.JobSpec, outcome carillonv1.PutOutcome) ([]manifest.Change, error) {
	visible := withProtectedFields(current, s.planned)
	changes := manifest.Compare(visible, s.planned)
	change := manifest.Change{Field: protectedFields, Old: cell.Hidden}
	if len(s.planned.GetPayload())+len(s.planned.GetPayloadRef())+len(s.planned.GetHeaders())+len(s.planned.GetSteps()) > 0 {
		change.New = "(as in the file)"
	}
	if len(changes) > 0 {
		// Ask whether the file's protected fields alone would change the job.
		res, err := api.putJob(&carillonv1.PutJobRequest{Id: s.id(), Job: visible, ValidateOnly: true})
		switch outcome = res.GetOutcome(); {
		case errors.Is(err, client.ErrInvalid), errors.Is(err, client.ErrFailedPrecondition):
			change.Field = "possibly " + change.Field // the stored definition would no longer be accepted
		case err != nil:
			return nil, fmt.Errorf("check job %s: %w", s.id(), err)
		}
	}
	if outcome == carillonv1.PutOutcome_PUT_OUTCOME_UNCHANGED {
		return changes, nil
	}
	return append(changes, change), nil
}
