package jobfiles

import (
	"cmp"
	"context"
	"errors"

	"github.com/carillon-scheduler/carillon/cli/internal/cmd"
	"github.com/carillon-scheduler/carillon/cli/internal/exit"
	"github.com/carillon-scheduler/carillon/cli/internal/flags"
	"github.com/carillon-scheduler/carillon/cli/internal/manifest"
	"github.com/carillon-scheduler/carillon/client"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// exportSortRun limits the ids that an export keeps in memory.
const exportSortRun = 200_000

// ExportCommand declares the export command.
func ExportCommand() *cmd.Command {
	return &cmd.Command{
		Name: "export", Usage: "Export jobs in the file format that 'carillon apply' reads", ArgsUsage: "[ID...]",
		Description: "Exports the jobs with the given IDs. Without IDs, exports all jobs of the tenant except one-shot jobs that\n" +
			"have already fired. The output is YAML, or JSON with -o json. Applying an unedited export changes nothing.\n" +
			"A job that is paused is also paused when it is created from the file.",
		Examples: `# Save the billing team's jobs to a file.
			carillon jobs export -l team=billing > billing.yaml`,
		Flags: []flags.Flag{
			flags.String("queue", "Export only jobs in this `QUEUE`"),
			flags.String("prefix", "Export only jobs whose ID starts with `PREFIX`"),
			flags.Labels("Export only jobs with this label: `KEY=VALUE`, or KEY for any value; repeatable").Alias("l"),
			flags.Bool("versions", "Include job versions, so that apply fails for jobs that have changed since the export"),
		},
		Action: cmd.Remote(exportJobs), TimeoutPerRequest: true,
	}
}

func exportJobs(ctx context.Context, c *cmd.Call) error {
	if c.NArg() > 0 {
		for _, name := range []string{"queue", "prefix", "label"} {
			if c.IsSet(name) {
				return c.Usagef("ids and --%s cannot be used together", name)
			}
		}
	}
	w := manifest.NewJSON(c.Print.Out)
	if !c.Print.JSON {
		var err error
		if w, err = manifest.NewYAML(c.Print.Out); err != nil {
			return err
		}
	}
	// Write the start marker before the first request, so that a failure cannot leave a file that looks complete.
	if err := w.Begin(); err != nil {
		return err
	}
	if err := exportAll(ctx, c, w); err != nil {
		_ = w.Abort() // the missing end marks the file even if this cannot be written
		return err
	}
	return w.Close()
}

// exportAll writes the selected jobs, a block at a time.
func exportAll(ctx context.Context, c *cmd.Call, w *manifest.Writer) error {
	var block []string
	written, warn, queues := 0, c.Print.WarningHandler(), queuePolicies{}
	write := func(job *carillonv1.Job) error {
		if job.GetUniqueKey() != "" || job.GetDebounceKey() != "" {
			warn(client.Warning{Code: "keyed_job_exported", Message: "job " + job.GetId() + " has a unique or debounce key, which an export omits; " +
				"a job that is created from this file will have no key"})
		}
		spec, err := queues.specOf(ctx, c.Client, job)
		if err != nil {
			return err
		}
		out := manifest.Job{Spec: spec}
		if spec.StartPaused = isPaused(job); spec.StartPaused {
			out.Pause = PauseOf(job)
		}
		if c.Bool("versions") {
			out.Version = job.GetVersion()
		}
		written++
		return w.Write(out)
	}
	err := eachToExport(ctx, c, func(id string) error {
		if block = append(block, id); len(block) < BlockSize {
			return nil
		}
		full := block
		block = nil
		return export(ctx, c, write, full)
	})
	if err == nil {
		err = export(ctx, c, write, block)
	}
	return exit.WithProgress(err, "the export is incomplete after %d jobs", written)
}

// eachToExport calls do for each ID given as an argument, or else for each ID that the flags select. Selected IDs are sorted, so
// that two exports can be compared.
func eachToExport(ctx context.Context, c *cmd.Call, do func(id string) error) (err error) {
	if c.NArg() > 0 {
		for _, id := range c.Args().Slice() {
			if err := do(id); err != nil {
				return err
			}
		}
		return nil
	}
	ids := &idSorter{runSize: exportSortRun}
	defer func() { err = errors.Join(err, ids.close()) }()
	req := &carillonv1.ListJobsRequest{
		Tenant: c.Tenant, Queue: c.String("queue"), IdPrefix: c.String("prefix"), Label: c.StringSlice("label"), PageSize: 1000,
		ForExport: true,
	}
	mayOmitBlocked, paused := false, map[string]bool{} // a paused job is exported even if it is blocked
	for job, err := range c.Client.ListJobs(ctx, req) {
		if err == nil && !isHistory(job) {
			err = ids.add(exportKey(job))
		}
		if err != nil {
			return err
		}
		if job.GetSequenceKey() != "" {
			if mayOmitBlocked = mayOmitBlocked || isHistory(job); isPaused(job) {
				paused[job.GetId()] = true
			}
		}
	}
	if mayOmitBlocked {
		if err := warnOfOmitted(ctx, c, req, paused); err != nil {
			return err
		}
	}
	return ids.each(func(key string) error { return do(idInExportKey(key)) })
}

// export fetches and writes the given jobs, because listings omit payloads. A job that was deleted after it was listed is skipped.
func export(ctx context.Context, c *cmd.Call, write func(*carillonv1.Job) error, ids []string) error {
	calls := make([]*carillonv1.BatchCall, len(ids))
	for i, id := range ids {
		calls[i] = &carillonv1.BatchCall{Request: &carillonv1.BatchCall_GetJob{GetJob: &carillonv1.GetJobRequest{Id: id, Tenant: c.Tenant}}}
	}
	for result, err := range c.Client.BatchCalls(ctx, calls) {
		job := result.Response.GetGetJob().GetJob()
		switch {
		case errors.Is(result.Err, client.ErrNotFound) && c.NArg() == 0:
		case err != nil || result.Err != nil:
			return cmp.Or(err, result.Err)
		case job.GetRedacted():
			return exit.Redacted("job", job.GetId())
		default:
			if err := write(job); err != nil {
				return err
			}
		}
	}
	return nil
}
