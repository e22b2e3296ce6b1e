package cli

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/urfave/cli/v2"

	"github.com/carillon-scheduler/carillon/cli/manifest"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// applyInFlight is the number of concurrent requests during an apply. Concurrent writes share the server's disk syncs.
const applyInFlight = 32

func (p *program) applyCommand() *cli.Command {
	c := p.clientCommand(cli.Command{
		Name: "apply", Usage: "Create or update jobs from files",
		Description: "Reads job definitions from YAML or JSON files, in the format that 'carillon jobs export' writes. Directories\n" +
			"are read recursively, and - is standard input. Jobs that already match the files are left untouched, so the\n" +
			"command is idempotent. A job is updated only if nobody has changed it since apply read it. If any file has an\n" +
			"error, nothing is changed.",
		Flags: []cli.Flag{
			&cli.StringSliceFlag{Name: "file", Aliases: []string{"f"}, Usage: "Read jobs from this `FILE` or directory, or - for standard input; repeatable"},
			&cli.BoolFlag{Name: "dry-run", Usage: "Only show what would change, including the next ten fire times of each job"},
			&cli.BoolFlag{Name: "exit-code", Usage: "With --dry-run, exit with code 2 if anything would change"},
			&cli.BoolFlag{Name: "prune", Usage: "Delete jobs that match --label but are not in the files"},
			&cli.StringSliceFlag{Name: "label", Aliases: []string{"l"}, Usage: "With --prune, select jobs by label: `KEY=VALUE`, or KEY for any value; repeatable"},
			&cli.BoolFlag{Name: "yes", Usage: "Prune without asking for confirmation"},
			&cli.BoolFlag{Name: "allow-empty", Usage: "Continue even if the files contain no jobs, a file is empty, or --prune would delete every matching job"},
			inputTimeoutFlag(),
		},
	}, p.apply)
	perRequest(c)
	return c
}

// perRequest rewrites the help of --timeout for a command that applies it to each request instead of the whole command.
func perRequest(c *cli.Command) {
	for _, f := range c.Flags {
		if timeout, ok := f.(*cli.DurationFlag); ok && timeout.Name == "timeout" {
			timeout.Usage = "Timeout for each request, as a `DURATION` that includes retries"
		}
	}
}

// apply reads the files, computes a plan, and either prints it (--dry-run) or executes it.
func (p *program) apply(_ context.Context, c *call) error {
	if err := checkApply(c.Context); err != nil {
		return err
	}
	jobs, err := p.readJobs(c)
	if err != nil {
		return withProgress(err, "nothing was changed")
	}
	// An apply has no overall deadline. The timeout applies to each request.
	ctx := c.Context.Context
	plan, err := p.planOf(ctx, c, jobs)
	if err != nil {
		return withProgress(err, "nothing was changed")
	}
	p.warnOfUnscheduled(plan)
	if c.Bool("dry-run") {
		if err := c.print.planned(plan); err != nil {
			return err
		}
		if c.Bool("exit-code") && plan.differs() {
			return errDiffers
		}
		return nil
	}
	if err := p.confirmPrune(ctx, c, plan); err != nil {
		return err
	}
	return p.executePlan(ctx, c, plan)
}

// warnOfUnscheduled warns of new jobs without a schedule, because a forgotten schedule looks the same.
func (p *program) warnOfUnscheduled(plan *plan) {
	var ids []string
	for _, s := range plan.steps {
		if s.action == actionCreate && s.job.Spec.GetSchedule() == nil {
			ids = append(ids, s.id())
		}
	}
	if len(ids) == 0 {
		return
	}
	if len(ids) > 1 {
		ids[0] += fmt.Sprintf(" and %d more", len(ids)-1)
	}
	p.warn("%s: a job without a schedule runs as soon as it is created, and again if the file is applied after the job's retention "+
		"has ended; give it schedule.at to run it only once", ids[0])
}

// checkApply rejects invalid combinations of flags.
func checkApply(c *cli.Context) error {
	switch {
	case len(c.StringSlice("file")) == 0:
		return usage(c, "-f is missing: give a file or directory of jobs, or - for standard input")
	case c.Bool("exit-code") && !c.Bool("dry-run"):
		return usage(c, "--exit-code requires --dry-run")
	case c.Bool("prune") && len(c.StringSlice("label")) == 0:
		return usage(c, "--prune requires a label that selects the jobs it may delete: -l KEY=VALUE")
	case !c.Bool("prune") && len(c.StringSlice("label")) > 0:
		return usage(c, "--label requires --prune")
	}
	for _, label := range c.StringSlice("label") {
		if key, _, _ := strings.Cut(label, "="); key == "" {
			return usage(c, "--label: %q is neither key=value nor a key", label)
		}
	}
	return nil
}

// readJobs reads the files. It rejects input that is probably a mistake, such as a prune that would delete every job.
func (p *program) readJobs(c *call) ([]manifest.Job, error) {
	jobs, err := manifest.ReadContext(c.Context.Context, c.StringSlice("file"), manifest.Options{
		Stdin: p.stdin, Tenant: c.tenant, IdleTimeout: c.Duration("input-timeout"),
		RefuseEmpty: c.Bool("prune") && !c.Bool("allow-empty"),
	})
	if err != nil {
		var faults manifest.Faults
		if errors.As(err, &faults) {
			return nil, &filesError{faults}
		}
		return nil, withInputRemedy(err)
	}
	for _, job := range jobs {
		if tenant := job.Spec.GetTenant(); c.IsSet("tenant") && tenant != c.tenant {
			return nil, usage(c.Context, "%s:%d: tenant is %q, --tenant is %q", job.File, job.Line, tenant, c.tenant)
		}
	}
	if c.Bool("allow-empty") {
		return jobs, nil
	}
	if len(jobs) == 0 {
		return nil, usage(c.Context, "the files contain no jobs; use --allow-empty if that is intended")
	}
	if c.Bool("prune") && !slices.ContainsFunc(jobs, func(job manifest.Job) bool {
		return job.Spec.GetTenant() == c.tenant && hasLabels(job.Spec.GetLabels(), c.StringSlice("label"))
	}) {
		return nil, usage(c.Context, "no job in the files matches --label, so --prune would delete every job that does; "+
			"use --allow-empty if that is intended")
	}
	return jobs, nil
}

// filesError is a usage error that lists the problems found in the files.
type filesError struct{ faults manifest.Faults }

func (e *filesError) Lines() []string {
	return append([]string{"nothing was changed because the files have errors"}, e.faults.Lines()...)
}

func (e *filesError) Error() string { return strings.Join(e.Lines(), "\n") }
func (e *filesError) Unwrap() error { return &usageError{text: e.Error()} }

// hasLabels reports whether labels match every filter. As in ListJobs, a filter is "key=value", or "key" for any value.
func hasLabels(labels map[string]string, filters []string) bool {
	for _, filter := range filters {
		key, value, exact := strings.Cut(filter, "=")
		if have, ok := labels[key]; !ok || exact && have != value {
			return false
		}
	}
	return true
}

// confirmPrune lists the deletions and asks for confirmation if standard input is a terminal.
func (p *program) confirmPrune(ctx context.Context, c *call, plan *plan) error {
	if plan.count(actionDelete) == 0 || c.Bool("yes") || !isTerminal(p.stdin) {
		return nil
	}
	for _, s := range plan.steps {
		if s.action == actionDelete {
			if err := printLine(p.stderr, "delete %s", s.id()); err != nil {
				return err
			}
		}
	}
	return p.confirm(ctx, "Type yes to delete the jobs listed above: ", "yes")
}

// errDiffers signals that a dry run found differences. It sets the exit code and prints no message.
var errDiffers = &differsError{}

type differsError struct{}

func (*differsError) Error() string { return "" }

// plan lists the steps of an apply in file order, followed by the deletions.
type plan struct {
	steps []*step
}

// The actions that a step can take.
const (
	actionCreate    = "create"
	actionUpdate    = "update"
	actionUnchanged = "unchanged"
	actionDelete    = "delete"
	// actionPast skips a one-shot job that does not exist and whose time has passed. It is assumed to have run already.
	actionPast = "past"
)

// step is the planned change to one job, and its result. Only one goroutine works on a step at a time.
type step struct {
	action string
	// job is the definition from the file. Its Spec is nil for a deletion.
	job manifest.Job
	// current is the job as read from the server, or nil if it does not exist.
	current *carillonv1.Job
	// planned is the definition that the server would store, or nil for a deletion.
	planned *carillonv1.JobSpec
	changes []manifest.Change
	fires   *fireChange
	// done reports whether the step was executed successfully.
	done bool
	// err is the reason why the step failed, if it did.
	err error
}

func (s *step) id() string {
	if s.job.Spec == nil {
		return s.current.GetId()
	}
	return s.job.Spec.GetId()
}

func (s *step) tenant() string {
	if s.job.Spec == nil {
		return s.current.GetTenant()
	}
	return s.job.Spec.GetTenant()
}

// source returns the file and line of the job's definition, or "" for a deletion.
func (s *step) source() string {
	if s.job.File == "" {
		return ""
	}
	return fmt.Sprintf("%s:%d", s.job.File, s.job.Line)
}

func (p *plan) count(action string) (n int) {
	for _, s := range p.steps {
		if s.action == action && s.err == nil {
			n++
		}
	}
	return n
}

func (p *plan) differs() bool { return p.changes() > 0 }

// changes counts the steps that change a job and have not failed.
func (p *plan) changes() int {
	return p.count(actionCreate) + p.count(actionUpdate) + p.count(actionDelete)
}
