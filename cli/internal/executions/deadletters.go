package executions

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"slices"

	"connectrpc.com/connect/v2"
	"google.golang.org/protobuf/proto"

	"github.com/carillon-scheduler/carillon/cli/internal/cmd"
	"github.com/carillon-scheduler/carillon/cli/internal/exit"
	"github.com/carillon-scheduler/carillon/cli/internal/flags"
	"github.com/carillon-scheduler/carillon/cli/internal/output"
	"github.com/carillon-scheduler/carillon/cli/internal/selection"
	"github.com/carillon-scheduler/carillon/client"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// DeadLettersCommand declares the dead-letters command.
func DeadLettersCommand() *cmd.Command {
	taskFlags := []flags.Flag{
		flags.Bool("all", "Select all dead letters of the tenant"),
		selection.RequestIDFlag,
		flags.String("by", "`NAME` of the requester, for the record").DefaultText("user@host").AllowEmpty().Sets("requested_by"),
	}
	return &cmd.Command{
		Name: "dead-letters", Usage: "Manage executions that failed permanently",
		Description: "An execution becomes a dead letter when it fails permanently or runs out of attempts. Use 'carillon executions\n" +
			"get ID' to see its attempts, and 'carillon dead-letters export' to see its payload.\n\n" +
			"A workflow run with failed steps is one dead letter; 'carillon executions steps ID --failed' lists them.",
		Examples: `# Review the mail queue's dead letters, then retry them.
			carillon dead-letters list --queue mail
			carillon dead-letters requeue --queue mail`,
		Subcommands: []*cmd.Command{
			{
				Name: "list", Usage: "List dead letters",
				Examples: `# List the dead letters whose error mentions a timeout.
					carillon dead-letters list --error-contains timeout`,
				Sections: selection.DeadLetterSections("task queue job group limit"),
				Flags:    selection.DeadLetterFlags(NewestFirstFlag, flags.Limit),
				Action:   cmd.Remote(listDeadLetters),
			},
			{
				Name: "groups", Usage: "Count dead letters by task and error",
				Description: "Dead letters are grouped by task, error type and location. If a worker reports no location, errors\n" +
					"that differ only in numbers, IDs and email addresses are one group. Pass a group's ID to the other\n" +
					"commands with --group.\n\n" +
					"'carillon executions groups' also counts the executions that are still being retried.",
				Examples: `# See which errors caused the mail queue's dead letters.
					carillon dead-letters groups --queue mail`,
				Sections: selection.DeadLetterSections("task queue since limit"),
				Flags:    selection.DeadLetterFlags(CountAllFlag, flags.Limit),
				Action:   cmd.Remote(groupDeadLetters),
			},
			{
				Name: "export", Usage: "Export dead letters with their payloads as JSON lines",
				Examples: `# Save the mail queue's dead letters to a file.
			carillon dead-letters export --queue mail > dead.jsonl`,
				Sections: selection.DeadLetterSections("task queue job group"),
				Flags:    selection.DeadLetterFlags(),
				Action:   cmd.Remote(exportDeadLetters), TimeoutPerRequest: true,
			},
			{
				Name: "requeue", Usage: "Retry dead letters with a fresh set of attempts", ArgsUsage: "[ID...]",
				Description: "Select the dead letters by ID, with filter flags, or with --all.\n\n" +
					"An execution keeps the settings that it failed with, unless you give --use-current-definition or have updated\n" +
					"its one-shot job. A workflow run resumes from its failed steps and items, and can get another queue or payload\n" +
					"only from its job. A job in a sequence cannot get another queue.\n\n" +
					"An execution keeps its journal, so a durable step that has finished runs again only with --forget.\n\n" +
					"A failure that may have been compensated is not requeued by default. If a workflow has run a step with when:\n" +
					"failed, always or cleanup since, name the steps before it in --repeat-step or --keep-step. If the parent of a\n" +
					"child job has run another step or has ended since, give --detach.",
				Examples: `# Retry a job's dead letters in another queue.
					carillon dead-letters requeue --job report --to-queue slow
					# Resume a workflow's failed runs after correcting the job, and run its step "list" again.
					carillon dead-letters requeue --job billing --use-current-definition --repeat-step list
					# Resume a run after its refund, and charge again before shipping.
					carillon dead-letters requeue --job order-7 --repeat-step charge
					# Resume an order whose child "ship" failed, and start that child again.
					carillon dead-letters requeue --job order-42 --forget ship`,
				Sections: selection.DeadLetterSections("task queue job group all", cmd.Section{
					Heading: "changing what runs:",
					Names:   "to-queue payload payload-file content-type use-current-definition repeat-step keep-step forget detach",
				}),
				Flags: selection.DeadLetterFlags(append(taskFlags,
					flags.Bool("use-current-definition", "Adopt the job's current settings, payload and steps").Sets("use_current_definition"),
					flags.Strings("repeat-step", "Run the step with this `NAME` and those after it again, even if they succeeded").
						Exact().Sets("repeat_steps"),
					flags.Strings("keep-step", "Keep the progress of the step with this `NAME` and those before it").Exact().Sets("keep_steps"),
					flags.Bool("detach", "Run a child job again although its parent keeps the failure").Sets("detach"),
					flags.Strings("forget", "Remove the journal entry with this `NAME`, so that its durable step runs again").Exact().Sets("forget"),
					flags.String("to-queue", "Move the executions to this `QUEUE`").DefaultText("their original queue").Sets("to_queue"),
					flags.String("payload", "Replace the payload with this `TEXT`").AllowEmpty().Sets("payload"),
					flags.String("payload-file", "Replace the payload with the contents of `FILE`, or - for standard input"),
					flags.String("content-type", "Replace the payload's media `TYPE`").AllowEmpty().Sets("content_type"),
				)...),
				Action: cmd.Remote(requeueDeadLetters),
			},
			{
				Name: "purge", Usage: "Delete dead letters permanently", ArgsUsage: "[ID...]",
				Description: "Select the dead letters by ID, with filter flags, or with --all. Purging a dead letter releases the jobs that\n" +
					"it blocks in its sequence; --dry-run names them.",
				Examples: `# Delete the dead letters that are more than seven days old.
					carillon dead-letters purge --before -7d`,
				Sections: selection.DeadLetterSections("task queue job group before all dry-run"),
				Flags: selection.DeadLetterFlags(append(taskFlags,
					flags.Bool("dry-run", "Count the dead letters and name the jobs that they block, without purging"),
				)...),
				Action: cmd.Remote(purgeDeadLetters),
			},
		},
	}
}

func listDeadLetters(ctx context.Context, c *cmd.Call) error {
	filter, err := selection.ReadDead(c)
	if err != nil {
		return err
	}
	return List(ctx, c, "deadLetters", filter)
}

// exportDeadLetters writes every matching dead letter, without a limit, so that it can serve as a backup before a purge. The
// timeout applies to each request.
func exportDeadLetters(ctx context.Context, c *cmd.Call) error {
	filter, err := selection.ReadDead(c)
	if err != nil {
		return err
	}
	req := &carillonv1.ListExecutionsRequest{Where: filter, Payloads: true}
	out := bufio.NewWriter(c.App.Writer)
	for e, err := range c.Client.ListExecutions(ctx, req) {
		if err != nil {
			return errors.Join(err, out.Flush())
		}
		if e.GetRedacted() {
			return errors.Join(exit.Redacted("dead letter", e.GetId()), out.Flush())
		}
		line, err := output.JSONLine(e)
		if err != nil {
			return fmt.Errorf("encode dead letter %s: %w", e.GetId(), err)
		}
		if _, err := (output.JSONWriter{W: out}).Write(line); err != nil {
			return fmt.Errorf("write dead letters: %w", err)
		}
	}
	return out.Flush()
}

func requeueDeadLetters(ctx context.Context, c *cmd.Call) error {
	ids, filter, err := deadLetters(c)
	if err != nil {
		return err
	}
	req := &carillonv1.RequeueDeadLettersRequest{
		ExecutionIds: ids, Where: filter, RequestId: c.String("request-id"), RequestedBy: flags.ReadBy(c.Context),
		ToQueue: c.String("to-queue"), UseCurrentDefinition: c.Bool("use-current-definition"), Forget: c.StringSlice("forget"),
		RepeatSteps: c.StringSlice("repeat-step"), KeepSteps: c.StringSlice("keep-step"), Detach: c.Bool("detach"),
	}
	if c.IsSet("payload") || c.IsSet("payload-file") {
		if req.Payload, err = flags.ReadPayload(c.Context); err != nil {
			return err
		}
		if req.Payload == nil {
			req.Payload = []byte{} // an empty file is a payload, too
		}
	}
	if c.IsSet("content-type") {
		req.ContentType = proto.String(c.String("content-type"))
	}
	task, err := c.Client.RequeueDeadLetters(ctx, req)
	if err := showDeadLetterTask(c, "requeued", req.RequestId, task, err); err != nil {
		return err
	}
	if task.GetDoneCount() == 0 && task.GetSeenCount() > 0 {
		return c.Print.Notef("No dead letter of tenant %s matches.", c.Tenant)
	}
	return nil
}

func purgeDeadLetters(ctx context.Context, c *cmd.Call) error {
	ids, filter, err := deadLetters(c)
	if err != nil {
		return err
	}
	if c.Bool("dry-run") {
		return previewPurge(ctx, c, ids, filter)
	}
	req := &carillonv1.PurgeDeadLettersRequest{
		ExecutionIds: ids, Where: filter, RequestId: c.String("request-id"), RequestedBy: flags.ReadBy(c.Context),
	}
	task, err := c.Client.PurgeDeadLetters(ctx, req)
	return showDeadLetterTask(c, "purged", req.RequestId, task, err)
}

// deadLetters returns either the IDs given as arguments or the filter built from the flags.
func deadLetters(c *cmd.Call) ([]string, *carillonv1.ExecutionFilter, error) {
	if isBulk, err := selection.IsBulk(c); err != nil || !isBulk {
		return c.Args().Slice(), nil, err
	}
	filter, err := selection.ReadDead(c)
	if err == nil && selection.HasOnlyStates(filter) && !c.Bool("all") {
		return nil, nil, c.Usagef("this filter selects every dead letter of the tenant; add --all to confirm that, or a filter such as --task")
	}
	return nil, filter, err
}

// showDeadLetterTask prints a task and warns about IDs that the server skipped. It returns an error if all were skipped, or if
// any dead letter was refused.
func showDeadLetterTask(c *cmd.Call, done, requestID string, task *carillonv1.Task, err error) error {
	if err := selection.ShowResumableTask(c, done, requestID, task, err); err != nil {
		return err
	}
	ids := slices.Sorted(slices.Values(c.Args().Slice()))
	named := uint64(len(slices.Compact(ids))) // the server counts each once
	switch {
	case task.GetRefusedCount() > 0: // a warning has given the reason
		return &client.Error{
			Code: connect.CodeFailedPrecondition, Message: fmt.Sprintf("%d of the dead letters could not be %s", task.GetRefusedCount(), done),
		}
	case task.GetDoneCount() >= named:
		return nil
	case task.GetDoneCount() == 0:
		return fmt.Errorf("dead letter %w; 'carillon executions get ID' shows what state an execution is in", client.ErrNotFound)
	}
	return c.Print.Notef("Not %s: %d of %d. Use 'carillon executions get ID' to check an execution's state and queue.",
		done, named-task.GetDoneCount(), named)
}

func groupDeadLetters(ctx context.Context, c *cmd.Call) error {
	f, err := selection.ReadDead(c)
	if err != nil {
		return err
	}
	return Groups(ctx, c, f)
}
