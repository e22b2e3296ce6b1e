package cli

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/urfave/cli/v2"

	"github.com/carillon-scheduler/carillon/cli/internal/convert"
	"github.com/carillon-scheduler/carillon/cli/internal/input"
	"github.com/carillon-scheduler/carillon/cli/manifest"
	"github.com/carillon-scheduler/carillon/cron"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// convertCommands returns the convert command.
func (p *program) convertCommands() []*cli.Command {
	return []*cli.Command{{
		Name: "convert", ArgsUsage: "FILE", Usage: "Convert a crontab, Kubernetes CronJobs or a CSV table to a file for 'carillon apply'",
		Description: "Reads FILE, or standard input for -, and writes the jobs to standard output. It needs no server.\n" +
			"Everything that is not carried over is listed on standard error. If an entry is left out altogether, the\n" +
			"other jobs are still written and the exit code is 1. See docs/guides/migrating.md.",
		Flags: []cli.Flag{
			&cli.StringFlag{Name: "format", Usage: "`FORMAT` of the file: crontab, system-crontab, kubernetes or csv (default: detected)"},
			&cli.StringFlag{Name: "dialect", Aliases: []string{"cron-dialect"}, Usage: "`DIALECT` of the cron expressions: standard, quartz or eventbridge"},
			&cli.StringFlag{Name: "zone", Usage: "Time `ZONE` of the entries that name none, such as Europe/Berlin (default: UTC)"},
			&cli.StringFlag{Name: "queue", Usage: "`QUEUE` of the entries that name none (default: crontab for shell commands, kubernetes for CronJobs)"},
			&cli.BoolFlag{Name: "include-suspended", Usage: "Convert suspended entries too, with the label suspended=true for a pause rule"},
			&cli.StringFlag{Name: "output", Aliases: []string{"o"}, Value: "yaml", Usage: "Output `FORMAT`: yaml or json"},
			inputTimeoutFlag(),
		},
		Action: p.convertFile,
	}}
}

var convertExamples = map[string]string{
	"carillon convert": `# Convert the system crontab, and see what applying the result would do.
		carillon convert --zone Europe/Berlin /etc/crontab > jobs.yaml
		carillon apply -f jobs.yaml --dry-run
		# Convert a table of Quartz schedules.
		carillon convert --dialect quartz triggers.csv > jobs.yaml`,
}

func (p *program) convertFile(c *cli.Context) error {
	if err := checkArguments(c, c.Command.ArgsUsage); err != nil {
		return err
	}
	options, err := convertOptions(c)
	if err != nil {
		return err
	}
	w, err := p.jobFileWriter(c)
	if err != nil {
		return err
	}
	name := c.Args().First()
	content, err := input.Opener{Stdin: p.stdin, Idle: c.Duration("input-timeout")}.ReadAll(c.Context, name, convert.MaxFileBytes)
	if errors.Is(err, input.ErrTooLong) {
		return &usageError{text: err.Error() + "; convert it in parts"}
	}
	if err != nil {
		return withInputRemedy(err)
	}
	result, err := convert.Convert(name, content, options)
	if err != nil {
		return &usageError{text: fmt.Sprintf("%s: %v", name, err)}
	}
	for _, note := range result.Notes {
		p.warn("%s", manifest.Fault{File: name, Line: note.Line, Text: note.Text})
	}
	if len(result.Jobs) == 0 {
		return fmt.Errorf("%s has no entry that can be converted", name)
	}
	for i, spec := range result.Jobs {
		if err := c.Err(); err != nil {
			_ = w.Abort() // the exit code reports the failure even if the output cannot
			return withProgress(err, "the output is incomplete after %d of %d jobs", i, len(result.Jobs))
		}
		if err := w.Write(manifest.Job{Spec: spec}); err != nil {
			return err
		}
	}
	if err := errors.Join(w.Close(), p.printWorkers(result)); err != nil || result.LeftOut == 0 {
		return err
	}
	return fmt.Errorf("left out %d of %d entries; the output has the others", result.LeftOut, result.LeftOut+len(result.Jobs))
}

func convertOptions(c *cli.Context) (convert.Options, error) {
	options := convert.Options{
		Format: convert.Format(strings.ToLower(c.String("format"))), Zone: c.String("zone"), Queue: c.String("queue"),
		IncludeSuspended: c.Bool("include-suspended"), Now: time.Now(),
	}
	if options.Format != "" && !slices.Contains(convert.Formats, options.Format) {
		return options, usage(c, "--format must be crontab, system-crontab, kubernetes or csv, is %q", c.String("format"))
	}
	if _, err := cron.LoadZone(cmp.Or(options.Zone, "UTC")); err != nil {
		return options, usage(c, "--zone: %v", err)
	}
	if err := convert.CheckName(options.Queue); err != nil && options.Queue != "" {
		return options, usage(c, "--queue: %v", err)
	}
	dialect, err := parseEnum(c, "dialect", "CRON_DIALECT_", carillonv1.CronDialect_value)
	options.Dialect = cron.Dialect(dialect)
	return options, err
}

// jobFileWriter returns a writer to standard output in the format of --output.
func (p *program) jobFileWriter(c *cli.Context) (*manifest.Writer, error) {
	switch format := c.String("output"); format {
	case "yaml":
		return manifest.NewYAML(p.stdout)
	case "json":
		return manifest.NewJSON(jsonWriter{p.stdout}), nil
	default:
		return nil, usage(c, "--output must be yaml or json, is %q", format)
	}
}

// printWorkers says on standard error which workers the converted jobs need.
func (p *program) printWorkers(result *convert.Result) error {
	const maxShown = 10
	onlyScripts := map[string]bool{}
	for _, job := range result.Jobs {
		queue := cmp.Or(job.GetQueue(), "default")
		soFar, seen := onlyScripts[queue]
		onlyScripts[queue] = (soFar || !seen) && job.GetContentType() == convert.ScriptType
	}
	lines := []string{fmt.Sprintf("Jobs converted from %s: %d. Each runs when a worker hands its payload to a program:", result.Format, len(result.Jobs))}
	queues := slices.Sorted(maps.Keys(onlyScripts))
	for _, queue := range queues[:min(len(queues), maxShown)] {
		program := "YOUR_PROGRAM"
		switch {
		case onlyScripts[queue]:
			program = "sh    # start it in the directory that the commands expect; cron uses the home directory"
		case result.Format == convert.Kubernetes:
			program += "    # reads JSON with image, command, args, env and workingDir"
		}
		lines = append(lines, fmt.Sprintf("  carillon work --queue %s --concurrency 10 -- %s", shellWords(queue), program))
	}
	if more := len(queues) - maxShown; more > 0 {
		lines = append(lines, fmt.Sprintf("  and %d more queues", more))
	}
	for _, line := range lines {
		if err := printLine(p.stderr, "%s", line); err != nil {
			return err
		}
	}
	return nil
}
