package cli

import (
	"context"
	"errors"

	"github.com/urfave/cli/v2"
	"golang.org/x/sync/errgroup"

	"github.com/carillon-scheduler/carillon/cli/manifest"
	"github.com/carillon-scheduler/carillon/client"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// Limits on what an export keeps in memory.
const (
	exportBlock   = 2 * applyInFlight // jobs with their payloads
	exportSortRun = 200_000           // ids
)

func (p *program) exportCommand() *cli.Command {
	c := p.clientCommand(cli.Command{
		Name: "export", Usage: "Export jobs in the file format that 'carillon apply' reads", ArgsUsage: "[ID...]",
		Description: "Exports the jobs with the given IDs. Without IDs, exports all jobs of the tenant except one-shot jobs that\n" +
			"have already fired. The output is YAML, or JSON with -o json. Applying an unedited export changes nothing.",
		Flags: []cli.Flag{
			&cli.StringFlag{Name: "queue", Usage: "Export only jobs in this `QUEUE`"},
			&cli.StringFlag{Name: "prefix", Usage: "Export only jobs whose ID starts with `PREFIX`"},
			&cli.StringSliceFlag{Name: "label", Aliases: []string{"l"}, Usage: "Export only jobs with this label: `KEY=VALUE`, or KEY for any value; repeatable"},
			&cli.BoolFlag{Name: "versions", Usage: "Include job versions, so that apply fails for jobs that have changed since the export"},
		},
	}, p.exportJobs)
	perRequest(c)
	return c
}

func (p *program) exportJobs(_ context.Context, c *call) error {
	if c.NArg() > 0 {
		for _, name := range []string{"queue", "prefix", "label"} {
			if c.IsSet(name) {
				return usage(c.Context, "ids and --%s cannot be used together", name)
			}
		}
	}
	w := manifest.NewJSON(c.print.w)
	if !c.print.json {
		var err error
		if w, err = manifest.NewYAML(c.print.w); err != nil {
			return err
		}
	}
	// Write the start marker before the first request, so that a failure cannot leave a file that looks complete.
	if err := w.Begin(); err != nil {
		return err
	}
	// An export has no overall deadline. The timeout applies to each request.
	if err := exportAll(c.Context.Context, c, w); err != nil {
		_ = w.Abort() // the missing end marks the file even if this cannot be written
		return err
	}
	return w.Close()
}

// exportAll writes the selected jobs, a block at a time.
func exportAll(ctx context.Context, c *call, w *manifest.Writer) error {
	var block []string
	written := 0
	write := func(job manifest.Job) error {
		written++
		return w.Write(job)
	}
	err := eachToExport(ctx, c, func(id string) error {
		if block = append(block, id); len(block) < exportBlock {
			return nil
		}
		full := block
		block = nil
		return export(ctx, c, write, full)
	})
	if err == nil {
		err = export(ctx, c, write, block)
	}
	return withProgress(err, "the export is incomplete after %d jobs", written)
}

// eachToExport calls do for each ID given as an argument, or else for each ID that the flags select. Selected IDs are sorted, so
// that two exports can be compared.
func eachToExport(ctx context.Context, c *call, do func(id string) error) (err error) {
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
	for job, err := range c.client.ListJobs(ctx, &carillonv1.ListJobsRequest{
		Tenant: c.tenant, Queue: c.String("queue"), IdPrefix: c.String("prefix"), Label: c.StringSlice("label"), PageSize: 1000,
		ForExport: true,
	}) {
		if err == nil && !isHistory(job) {
			err = ids.add(job.GetId())
		}
		if err != nil {
			return err
		}
	}
	return ids.each(do)
}

// export fetches and writes the given jobs. Each needs its own request because listings omit payloads. A job that was deleted
// after it was listed is skipped.
func export(ctx context.Context, c *call, write func(manifest.Job) error, ids []string) error {
	jobs := make([]*carillonv1.Job, len(ids))
	calls, ctx := errgroup.WithContext(ctx)
	calls.SetLimit(applyInFlight)
	for i, id := range ids {
		calls.Go(func() (err error) {
			jobs[i], err = c.client.GetJob(ctx, &carillonv1.GetJobRequest{Id: id, Tenant: c.tenant})
			if errors.Is(err, client.ErrNotFound) && c.NArg() == 0 {
				return nil
			}
			if jobs[i].GetRedacted() {
				return redactedExportError("job", id)
			}
			return err
		})
	}
	if err := calls.Wait(); err != nil {
		return err
	}
	for _, job := range jobs {
		if job == nil {
			continue
		}
		if job.GetState() == carillonv1.JobState_JOB_STATE_PAUSED {
			c.warn(client.Warning{Code: "paused_job_exported", Message: "job " + job.GetId() + " is paused, which a job file cannot say; " +
				"a job that is created from this file will be active"})
		}
		out := manifest.Job{Spec: specIn(job)}
		if c.Bool("versions") {
			out.Version = job.GetVersion()
		}
		if err := write(out); err != nil {
			return err
		}
	}
	return nil
}
