package jobfiles

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/urfave/cli/v2"

	"github.com/carillon-scheduler/carillon/cli/internal/cmd"
	"github.com/carillon-scheduler/carillon/cli/internal/convert"
	"github.com/carillon-scheduler/carillon/cli/internal/exit"
	"github.com/carillon-scheduler/carillon/cli/internal/flags"
	"github.com/carillon-scheduler/carillon/cli/internal/input"
	"github.com/carillon-scheduler/carillon/cli/internal/manifest"
	"github.com/carillon-scheduler/carillon/cli/internal/output"
	"github.com/carillon-scheduler/carillon/cron"
	"github.com/carillon-scheduler/carillon/internal/api/taskname"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// ConvertCommand declares the convert command.
func ConvertCommand() *cmd.Command {
	return &cmd.Command{
		Name: "convert", ArgsUsage: "FILE", Usage: "Convert a crontab, Kubernetes CronJobs or a CSV table to a file for 'carillon apply'",
		Description: "Reads FILE, or standard input for -, and writes the jobs to standard output. It needs no server.\n" +
			"Everything that is not carried over is listed on standard error. If an entry is left out altogether, the\n" +
			"other jobs are still written and the exit code is 1. See docs/guides/migrating.md.",
		Examples: `# Convert the system crontab, and see what applying the result would do.
			carillon convert --source web1 --zone Europe/Berlin /etc/crontab > jobs.yaml
			carillon apply -f jobs.yaml --prune -l carillon/source=web1 --dry-run
			# Convert a table of Quartz schedules.
			carillon convert --dialect quartz triggers.csv > jobs.yaml`,
		Flags: []flags.Flag{
			flags.String("format", "`FORMAT` of the file: crontab, system-crontab, kubernetes or csv (default: detected)"),
			flags.String("source", "`NAME` of the file's origin, such as its host; begins each id, and sets the label carillon/source to prune by"),
			flags.String("dialect", "`DIALECT` of the cron expressions: standard, quartz or eventbridge").Alias("cron-dialect"),
			flags.String("zone", "Time `ZONE` of the entries that name none, such as Europe/Berlin (default: UTC)"),
			flags.String("queue", "`QUEUE` of the entries that name none (default: crontab for shell commands, kubernetes for CronJobs)"),
			flags.Bool("include-suspended", "Convert suspended entries too, as jobs that start paused and have the label suspended=true"),
			flags.String("output", "Output `FORMAT`: yaml or json").Alias("o").Default("yaml"),
			flags.InputTimeout,
		},
		Action: cmd.Plain(convertFile),
	}
}

func convertFile(c *cli.Context) error {
	options, err := ConvertOptions(c)
	if err != nil {
		return err
	}
	w, err := jobFileWriter(c)
	if err != nil {
		return err
	}
	name := c.Args().First()
	content, err := input.Opener{Stdin: c.App.Reader, Idle: c.Duration("input-timeout")}.ReadAll(c.Context, name, convert.MaxFileBytes)
	if errors.Is(err, input.ErrTooLong) {
		return &exit.UsageError{Text: err.Error() + "; convert it in parts"}
	}
	if err != nil {
		return flags.WithInputRemedy(err)
	}
	result, err := convert.Convert(name, content, options)
	if err != nil {
		return &exit.UsageError{Text: fmt.Sprintf("%s: %v", name, err)}
	}
	for _, note := range result.Notes {
		output.NoticesOf(c).Warnf("%s", manifest.Fault{File: name, Line: note.Line, Text: note.String()})
	}
	if len(result.Jobs) == 0 {
		return fmt.Errorf("%s has no entry that can be converted", name)
	}
	for i, spec := range result.Jobs {
		if err := c.Err(); err != nil {
			_ = w.Abort() // the exit code reports the failure even if the output cannot
			return exit.WithProgress(err, "the output is incomplete after %d of %d jobs", i, len(result.Jobs))
		}
		if err := w.Write(manifest.Job{Spec: spec}); err != nil {
			return err
		}
	}
	if err := errors.Join(w.Close(), printNextSteps(output.NoticesOf(c), result, options.Source)); err != nil || result.LeftOut == 0 {
		return err
	}
	return fmt.Errorf("left out %d of %d entries; the output has the others", result.LeftOut, result.LeftOut+len(result.Jobs))
}

// ConvertOptions reads and checks the flags of convert. A command may declare only some of them.
func ConvertOptions(c *cli.Context) (convert.Options, error) {
	options := convert.Options{
		Format: convert.Format(strings.ToLower(c.String("format"))), Zone: c.String("zone"), Queue: c.String("queue"),
		Source: c.String("source"), IncludeSuspended: c.Bool("include-suspended"), Now: time.Now(),
	}
	if options.Format != "" && !slices.Contains(convert.Formats, options.Format) {
		return options, exit.Usagef(c, "--format must be crontab, system-crontab, kubernetes or csv, is %q", c.String("format"))
	}
	if _, err := cron.LoadZone(cmp.Or(options.Zone, "UTC")); err != nil {
		return options, exit.Usagef(c, "--zone: %v", err)
	}
	if err := convert.CheckName(options.Queue); err != nil && options.Queue != "" {
		return options, exit.Usagef(c, "--queue: %v", err)
	}
	if err := convert.CheckSource(options.Source); err != nil && options.Source != "" {
		return options, exit.Usagef(c, "--source: %v", err)
	}
	dialect, err := flags.ReadEnum[carillonv1.CronDialect](c, "dialect")
	options.Dialect = cron.Dialect(dialect)
	return options, err
}

// jobFileWriter returns a writer to standard output in the format of --output.
func jobFileWriter(c *cli.Context) (*manifest.Writer, error) {
	switch format := c.String("output"); format {
	case "yaml":
		return manifest.NewYAML(c.App.Writer)
	case "json":
		return manifest.NewJSON(output.JSONWriter{W: c.App.Writer}), nil
	default:
		return nil, exit.Usagef(c, "--output must be yaml or json, is %q", format)
	}
}

// printNextSteps says on standard error which workers the converted jobs need, and how to prune the jobs of the source.
func printNextSteps(to output.Notices, result *convert.Result, source string) error {
	const maxShown = 10
	onlyScripts := map[string]bool{}
	for _, job := range result.Jobs {
		queue := cmp.Or(job.GetQueue(), "default")
		soFar, seen := onlyScripts[queue]
		onlyScripts[queue] = (soFar || !seen) && job.GetContentType() == taskname.ScriptType
	}
	lines := []string{fmt.Sprintf("Jobs converted from %s: %d. Each runs when a worker hands its payload to a program:", result.Format, len(result.Jobs))}
	queues := slices.Sorted(maps.Keys(onlyScripts))
	for _, queue := range queues[:min(len(queues), maxShown)] {
		program := "-- YOUR_PROGRAM"
		switch {
		case onlyScripts[queue]:
			program = "--at-most-once -- sh    # start it in the directory that the commands expect; cron uses the home directory"
		case result.Format == convert.Kubernetes:
			program += "    # reads JSON with image, command, args, env and workingDir"
		}
		lines = append(lines, fmt.Sprintf("  carillon work --queue %s --concurrency 10 %s", output.ShellWords(queue), program))
	}
	if more := len(queues) - maxShown; more > 0 {
		lines = append(lines, fmt.Sprintf("  and %d more queues", more))
	}
	if source != "" {
		lines = append(lines, "To apply them and delete the jobs of entries that were edited or removed:",
			fmt.Sprintf("  carillon apply -f FILE --prune -l %s=%s", convert.SourceLabel, source))
	}
	return output.Lines(to.Err, lines)
}
