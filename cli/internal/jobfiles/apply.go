// Package jobfiles implements the commands that read or write files of jobs: apply, convert, jobs import and jobs export. Packages
// cli and jobs mount them, and package crontab uses parts of them. They send the calls for many jobs in batches, and
// wait for all requests that they start.
package jobfiles

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/urfave/cli/v2"

	"github.com/carillon-scheduler/carillon/cli/internal/cmd"
	"github.com/carillon-scheduler/carillon/cli/internal/exit"
	"github.com/carillon-scheduler/carillon/cli/internal/flags"
	"github.com/carillon-scheduler/carillon/cli/internal/input"
	"github.com/carillon-scheduler/carillon/cli/internal/manifest"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// ApplyCommand declares the apply command.
func ApplyCommand() *cmd.Command {
	return &cmd.Command{
		Name: "apply", Usage: "Create or update jobs from files",
		Description: "Reads job definitions from YAML or JSON files, in the format that 'carillon jobs export' writes. Directories\n" +
			"are read recursively, and - is standard input. Jobs that already match the files are left untouched, so the\n" +
			"command is idempotent. A job is updated only if nobody has changed it since apply read it. If any file has an\n" +
			"error, nothing is changed. Jobs with a sequenceKey are created in file order, and never updated.\n\n" +
			"Every job needs a schedule. To enqueue jobs that run now, use 'carillon jobs import'.",
		Examples: `# Preview the changes, then apply them.
			carillon apply -f jobs.yaml --dry-run
			carillon apply -f jobs.yaml
			# Also delete the team's jobs that are no longer in the directory.
			carillon apply -f jobs/ --prune -l team=billing`,
		Flags: []flags.Flag{
			flags.Strings("file", "Read jobs from this `FILE` or directory, or - for standard input; repeatable").Alias("f"),
			flags.Bool("dry-run", "Only show what would change, including the next ten fire times of each job"),
			flags.Bool("exit-code", "With --dry-run, exit with code 2 if anything would change"),
			flags.Bool("prune", "Delete jobs that match --label but are not in the files"),
			flags.Labels("With --prune, select jobs by label: `KEY=VALUE`, or KEY for any value; repeatable").Alias("l"),
			flags.Bool("yes", "Prune without asking for confirmation"),
			flags.Bool("allow-empty", "Continue even if the files contain no jobs, a file is empty, or --prune would delete every matching job"),
			flags.InputTimeout,
		},
		Action: cmd.Remote(apply), TimeoutPerRequest: true,
	}
}

// apply reads the files, computes a plan, and either prints it (--dry-run) or executes it.
func apply(ctx context.Context, c *cmd.Call) error {
	if err := checkApply(c.Context); err != nil {
		return err
	}
	jobs, err := readJobs(ctx, c)
	if err != nil {
		return exit.WithProgress(err, "nothing was changed")
	}
	plan, err := planOf(ctx, c, jobs)
	if err != nil {
		return exit.WithProgress(err, "nothing was changed")
	}
	if c.Bool("dry-run") {
		if err := printPlan(c.Print, plan); err != nil {
			return err
		}
		if c.Bool("exit-code") && plan.differs() {
			return exit.ErrDiffers
		}
		return nil
	}
	if err := confirmPrune(ctx, c, plan); err != nil {
		return err
	}
	return executePlan(ctx, c, plan)
}

// checkApply rejects invalid combinations of flags.
func checkApply(c *cli.Context) error {
	switch {
	case len(c.StringSlice("file")) == 0:
		return exit.Usagef(c, "-f is missing: give a file or directory of jobs, or - for standard input")
	case c.Bool("exit-code") && !c.Bool("dry-run"):
		return exit.Usagef(c, "--exit-code requires --dry-run")
	case c.Bool("prune") && len(c.StringSlice("label")) == 0:
		return exit.Usagef(c, "--prune requires a label that selects the jobs it may delete: -l KEY=VALUE")
	case !c.Bool("prune") && len(c.StringSlice("label")) > 0:
		return exit.Usagef(c, "--label requires --prune")
	}
	for _, label := range c.StringSlice("label") {
		if key, _, _ := strings.Cut(label, "="); key == "" {
			return exit.Usagef(c, "--label: %q is neither key=value nor a key", label)
		}
	}
	return nil
}

// readJobs reads the files. It rejects input that is probably a mistake, such as a prune that would delete every job.
func readJobs(ctx context.Context, c *cmd.Call) ([]manifest.Job, error) {
	jobs, err := manifest.ReadContext(ctx, c.StringSlice("file"), manifest.Options{
		Stdin: c.App.Reader, Tenant: c.Tenant, IdleTimeout: c.Duration("input-timeout"),
		RefuseEmpty: c.Bool("prune") && !c.Bool("allow-empty"),
	})
	if err != nil {
		var faults manifest.Faults
		if errors.As(err, &faults) {
			return nil, &FilesError{faults}
		}
		return nil, flags.WithInputRemedy(err)
	}
	for _, job := range jobs {
		if tenant := job.Spec.GetTenant(); c.IsSet("tenant") && tenant != c.Tenant {
			return nil, c.Usagef("%s:%d: tenant is %q, --tenant is %q", job.File, job.Line, tenant, c.Tenant)
		}
	}
	if c.Bool("allow-empty") {
		return jobs, nil
	}
	if len(jobs) == 0 {
		return nil, c.Usagef("the files contain no jobs; use --allow-empty if that is intended")
	}
	if c.Bool("prune") && !slices.ContainsFunc(jobs, func(job manifest.Job) bool {
		return job.Spec.GetTenant() == c.Tenant && hasLabels(job.Spec.GetLabels(), c.StringSlice("label"))
	}) {
		return nil, c.Usagef("no job in the files matches --label, so --prune would delete every job that does; " +
			"use --allow-empty if that is intended")
	}
	return jobs, nil
}

// FilesError is a usage error that lists the problems found in the files.
type FilesError struct{ Faults manifest.Faults }

// Lines returns a heading and a line for each problem.
func (e *FilesError) Lines() []string {
	return append([]string{"nothing was changed because the files have errors"}, e.Faults.Lines()...)
}

func (e *FilesError) Error() string { return strings.Join(e.Lines(), "\n") }
func (e *FilesError) Unwrap() error { return &exit.UsageError{Text: e.Error()} }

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
func confirmPrune(ctx context.Context, c *cmd.Call, plan *plan) error {
	if plan.count(actionDelete) == 0 || c.Bool("yes") || !input.IsTerminal(c.App.Reader) {
		return nil
	}
	for _, s := range plan.steps {
		if s.action == actionDelete {
			if err := c.Print.Notef("delete %s", s.id()); err != nil {
				return err
			}
		}
	}
	return flags.Confirm(ctx, c.App.Reader, c.Print.Err, "Type yes to delete the jobs listed above: ", "yes")
}

// plan lists the steps of an apply in file order, followed by the deletions.
type plan struct {
	steps []*step
	// broken has the sequences in which a creation has failed. Their later steps remain untried.
	broken map[sequenceID]bool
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

// step is the planned change to one job, and its result.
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
	return storedID(s.job.Spec)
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
