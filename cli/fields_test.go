package cli

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"connectrpc.com/connect/v2"
	"github.com/urfave/cli/v2"

	"github.com/carillon-scheduler/carillon/cli/internal/cmd"
	"github.com/carillon-scheduler/carillon/cli/internal/exit"
	"github.com/carillon-scheduler/carillon/cli/internal/flags"
	"github.com/carillon-scheduler/carillon/cli/internal/jobs"
	"github.com/carillon-scheduler/carillon/cli/internal/queues"
	"github.com/carillon-scheduler/carillon/cli/internal/worker"
	"github.com/carillon-scheduler/carillon/client"
)

// Every flag that stands for a field is one of some command.
func TestFlagsOfFieldsExist(t *testing.T) {
	known := map[string]bool{}
	var walk func(commands []*cli.Command)
	walk = func(commands []*cli.Command) {
		for _, c := range commands {
			for _, flag := range c.Flags {
				for _, name := range flag.Names() {
					known[name] = true
				}
			}
			walk(c.Subcommands)
		}
	}
	walk(newApp("carillon", client.New).Commands)
	for field, flag := range flags.CommonFields {
		if !known[flag] {
			t.Errorf("%s is said to be --%s, which no command has", field, flag)
		}
	}
}

func TestErrorsNameFlags(t *testing.T) {
	create := jobs.Command().Subcommands[0]
	resume := &cmd.Command{Flags: []flags.Flag{queues.PauseRuleFlag}, ArgsUsage: "ID"}
	requeue, work := &cmd.Command{ArgsUsage: "[ID...]"}, worker.WorkCommand(client.New)
	for _, c := range []struct {
		command *cmd.Command
		message string
		fields  []string
		want    string
	}{
		{create, "job.schedule.cron.zone is unknown", []string{"job.schedule.cron.zone"}, "--zone is unknown"},
		{create, "job.schedule.cron.lines[1] is refused", []string{"job.schedule.cron.lines[1]"}, "--cron is refused"},
		{create, "job.schedule.every.interval is 0s", []string{"job.schedule.every.interval"}, "--every is 0s"},
		{create, "job.queue is odd (and 1 more)", []string{"job.queue", "job.retry.max_delay"}, "--queue is odd (and 1 more); --retry-max-delay: is wrong"},
		{create, "job.unheard is odd", []string{"job.unheard"}, "job.unheard is odd"},
		{resume, "resume_rule is 9", []string{"resume_rule"}, "--rule is 9"},
		{resume, "id is empty", []string{"id"}, "ID is empty"},
		{requeue, "execution_ids[1] is \"x\"", []string{"execution_ids[1]"}, "ID is \"x\""},
		{work, "queues[0] has \" \"", []string{"queues[0]"}, "--queue has \" \""},
		{resume, "job.queue is odd", []string{"job.queue"}, "job.queue is odd"},
	} {
		failed := &client.Error{Code: connect.CodeInvalidArgument, Message: c.message}
		for _, field := range c.fields {
			failed.Violations = append(failed.Violations, client.Violation{Field: field, Description: "is wrong"})
		}
		failed.Violations[0].Description, _ = strings.CutPrefix(strings.TrimSuffix(c.message, " (and 1 more)"), c.fields[0]+" ")
		got := flags.InError(fmt.Errorf("put job: %w", failed), c.command.Flags, c.command.ArgsUsage)
		if got.Error() != "put job: invalid_argument: "+c.want {
			t.Errorf("%s: %s", c.message, got)
		}
		if exit.Code(t.Context(), got) != exit.Usage {
			t.Errorf("%s ends with %d", c.message, exit.Code(t.Context(), got))
		}
	}
}

func hasFlag(c *cli.Command, name string) bool {
	return slices.ContainsFunc(c.Flags, func(f cli.Flag) bool { return slices.Contains(f.Names(), name) })
}
