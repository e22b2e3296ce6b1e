package jobfiles

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/carillon-scheduler/carillon/cli/internal/cmd"
	"github.com/carillon-scheduler/carillon/cli/internal/exit"
	"github.com/carillon-scheduler/carillon/cli/internal/input"
	"github.com/carillon-scheduler/carillon/cli/internal/manifest"
	"github.com/carillon-scheduler/carillon/cli/internal/output"
	"github.com/carillon-scheduler/carillon/client"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// executePlan runs all creations and updates and then, if none of them failed, the deletions. It continues after a job is
// rejected, but stops if the server is unreachable.
func executePlan(ctx context.Context, c *cmd.Call, plan *plan) error {
	var stopped error
	planned := plan.changes()
	bar := applyBar(c, len(plan.steps))
	for left := plan.steps; len(left) > 0 && stopped == nil; {
		n := blockOf(left)
		if left[0].action == actionDelete && plan.failed() > 0 {
			break
		}
		block := left[:n]
		left = left[n:]
		stopped = plan.execute(ctx, c.Client, block, bar)
		for _, s := range block {
			if err := printStep(c, s); err != nil {
				return err
			}
		}
	}
	if err := printSummary(c.Print, plan); err != nil {
		return err
	}
	if stopped != nil {
		done := plan.summary(false)
		return exit.WithProgress(fmt.Errorf("apply stopped; run it again to continue: %w", stopped),
			"%d of %d changes are confirmed; run apply again to continue", done.Created+done.Updated+done.Deleted, planned)
	}
	return plan.failures()
}

// applyBar returns a progress bar, which is not drawn if the terminal already shows a line for each step.
func applyBar(c *cmd.Call, steps int) output.Progress {
	if input.IsTerminal(c.Print.Out) && !c.Print.JSON {
		return output.Progress{}
	}
	return c.Print.Bar(int64(steps), "applying")
}

// blockOf returns the number of leading steps to execute before their results are printed.
// Deletions never share a block with other actions.
func blockOf(steps []*step) int {
	n := 0
	for n < min(len(steps), BlockSize) && (steps[n].action == actionDelete) == (steps[0].action == actionDelete) {
		n++
	}
	return n
}

// execute takes some of the plan's steps. It returns an error only if the whole apply should stop.
func (p *plan) execute(ctx context.Context, api *client.Client, steps []*step, bar output.Progress) error {
	stopped := p.createSequences(ctx, api, steps)
	if stopped != nil { // the jobs that were created still need the details of their pauses
		steps = slices.DeleteFunc(slices.Clone(steps), func(s *step) bool { return !s.done })
		bar.Clear()
		bar = output.Progress{}
	}
	return cmp.Or(stopped, inRounds(ctx, api, steps, bar, func(api *caller, s *step) error { return s.take(ctx, api) }))
}

// take executes the step and records its result. It returns an error only if the whole apply should stop.
func (s *step) take(ctx context.Context, api *caller) error {
	var err error
	switch s.action {
	case actionCreate:
		if s.job.Spec.GetSequenceKey() == "" {
			_, err = api.putJob(&carillonv1.PutJobRequest{Id: s.id(), Job: s.job.Spec, MustNotExist: true})
		} else if !s.done { // createSequences has not created it
			return nil
		}
		if err == nil {
			_, err = describePause(api, s.job.Pause, s.tenant(), s.id())
		}
	case actionUnchanged:
		_, err = s.repairPause(api)
	case actionUpdate:
		var version uint64
		if version, err = s.repairPause(api); err == nil {
			_, err = api.putJob(&carillonv1.PutJobRequest{Id: s.id(), Job: s.job.Spec, ExpectedVersion: version})
		}
	case actionDelete:
		err = api.deleteJob(&carillonv1.DeleteJobRequest{Id: s.id(), Tenant: s.tenant(), ExpectedVersion: s.current.GetVersion()})
		if errors.Is(err, client.ErrNotFound) {
			err = nil // another client has deleted it
		}
	}
	return s.record(ctx, err)
}

// record stores the result of the step's request. It returns an error only if the whole apply should stop.
func (s *step) record(ctx context.Context, err error) error {
	if s.done, s.err = err == nil, err; s.done {
		return nil
	}
	if ctx.Err() != nil || errors.Is(err, errUnconfirmed) {
		s.err = errUnconfirmed
		return cmp.Or(ctx.Err(), err)
	}
	if errors.Is(err, client.ErrVersionConflict) || s.action == actionUpdate && errors.Is(err, client.ErrNotFound) {
		s.err = &raceError{read: s.current.GetVersion(), err: err}
		return nil
	}
	if errors.Is(err, client.ErrInvalid) || errors.Is(err, client.ErrFailedPrecondition) || errors.Is(err, client.ErrAlreadyExists) {
		return nil
	}
	if s.action == actionUnchanged {
		return fmt.Errorf("pause job %s: %w", s.id(), err)
	}
	return fmt.Errorf("%s job %s: %w", s.action, s.id(), err)
}

// raceError reports that another client changed a job between planning and execution.
type raceError struct {
	// read is the version seen during planning, or 0 if the job did not exist.
	read uint64
	err  error
}

func (e *raceError) Error() string {
	var failed *client.Error
	switch {
	case errors.Is(e.err, client.ErrNotFound):
		return "was deleted by another client during the apply; run apply again to create it"
	case e.read == 0:
		return "was created by another client during the apply; nothing was overwritten"
	case errors.As(e.err, &failed) && failed.CurrentVersion != 0:
		return fmt.Sprintf("was changed by another client during the apply, from version %d to %d; nothing was overwritten",
			e.read, failed.CurrentVersion)
	}
	return fmt.Sprintf("was changed by another client after apply read version %d; nothing was overwritten", e.read)
}

// Unwrap classifies every race as a version conflict, whichever code the server returned.
func (e *raceError) Unwrap() error { return client.ErrVersionConflict }

// printStep prints the result of a step: successes on standard output and failures on standard error.
func printStep(c *cmd.Call, s *step) error {
	if s.err != nil {
		return c.Print.Notef("%s", s.failure())
	}
	text := map[string]string{
		actionCreate: "created ", actionUpdate: "updated ", actionDelete: "deleted ", actionPast: "past ",
	}[s.action]
	if text == "" || !s.done || c.Print.JSON {
		return nil
	}
	text += s.id()
	switch s.action {
	case actionPast:
		text += ": not created because its time has passed"
	case actionUpdate:
		text += ": " + changedFields(s.changes)
	}
	return output.Linef(c.Print.Out, "%s", text)
}

func changedFields(changes []manifest.Change) string {
	var fields []string
	for _, change := range changes {
		fields = append(fields, change.Field)
	}
	return strings.Join(slices.Compact(fields), ", ")
}

func (p *plan) failed() (n int) {
	for _, s := range p.steps {
		if s.err != nil {
			n++
		}
	}
	return n
}

// failures returns an error if any step failed. The first failure determines the exit code.
func (p *plan) failures() error {
	for _, s := range p.steps {
		if s.err != nil {
			return &failuresError{n: p.failed(), first: s.err}
		}
	}
	return nil
}

type failuresError struct {
	n     int
	first error
}

func (e *failuresError) Error() string {
	return fmt.Sprintf("%d of the jobs could not be changed; the other jobs were applied, but nothing was deleted", e.n)
}

func (e *failuresError) Unwrap() error { return e.first }
