package jobfiles

import (
	"context"
	"fmt"

	"github.com/carillon-scheduler/carillon/cli/internal/manifest"
	"github.com/carillon-scheduler/carillon/cli/internal/output"
	"github.com/carillon-scheduler/carillon/client"
	"github.com/carillon-scheduler/carillon/internal/text/jobtitle"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// Changes is an apply that prints and prunes nothing, for a command that applies jobs as part of its work.
type Changes struct {
	api  *client.Client
	plan *plan
}

// PlanChanges compares jobs with the server's. It returns a *FilesError if the server rejects some, or if mayUpdate returns false for
// an existing job with the same id.
func PlanChanges(ctx context.Context, api *client.Client, jobs []manifest.Job, mayUpdate func(*carillonv1.Job) bool) (*Changes, error) {
	plan, err := compare(ctx, api, jobs, output.Progress{})
	if err != nil {
		return nil, err
	}
	var faults manifest.Faults
	for _, s := range plan.steps {
		fault := manifest.Fault{File: s.job.File, Line: s.job.Line}
		switch {
		case s.err != nil:
			fault.Text = s.reason()
		case s.current != nil && !mayUpdate(s.current):
			fault.Text = fmt.Sprintf("the job %s exists, but something else created it; delete it, or use another --source", s.id())
		default:
			continue
		}
		faults = append(faults, fault)
	}
	if len(faults) > 0 {
		return nil, &FilesError{faults}
	}
	return &Changes{api, plan}, nil
}

// onlyMoves reports whether an update just records a line's new position, which does not count as a change of the line.
func onlyMoves(changes []manifest.Change) bool {
	return len(changes) == 1 && changes[0].Field == "labels."+jobtitle.OriginLabel
}

// Apply makes the changes. It tries all of them unless the server is unreachable, and returns the first failure. The counts are of the
// changes that succeeded, even then.
func (c *Changes) Apply(ctx context.Context) (created, updated int, err error) {
	err = c.plan.execute(ctx, c.api, c.plan.steps, output.Progress{})
	for _, s := range c.plan.steps {
		switch {
		case s.err != nil && err == nil:
			err = fmt.Errorf("%s: %s: %w", s.source(), s.id(), s.err)
		case s.done && s.action == actionCreate:
			created++
		case s.done && s.action == actionUpdate && !onlyMoves(s.changes):
			updated++
		}
	}
	return created, updated, err
}
