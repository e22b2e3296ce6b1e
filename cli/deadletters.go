package cli

import (
	"bufio"
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"

	"github.com/urfave/cli/v2"
	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"

	"github.com/carillon-scheduler/carillon/client"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

func (p *program) deadLettersCommand() *cli.Command {
	selection := func() []cli.Flag {
		return append(deadFilterFlags(),
			&cli.BoolFlag{Name: "all", Usage: "Select all dead letters of the tenant"},
			requestIDFlag(),
			&cli.StringFlag{Name: "by", Usage: "`NAME` of the requester, for the record", DefaultText: "user@host"},
		)
	}
	export := p.clientCommand(cli.Command{
		Name: "export", Usage: "Export dead letters with their payloads as JSON lines", Flags: deadFilterFlags(),
	}, p.exportDeadLetters)
	perRequest(export)
	return &cli.Command{
		Name: "dead-letters", Usage: "Manage executions that failed permanently",
		Description: "An execution becomes a dead letter when it fails permanently or runs out of attempts. Use 'carillon executions\n" +
			"get ID' to see its attempts, and 'carillon dead-letters export' to see its payload.",
		Subcommands: []*cli.Command{
			p.clientCommand(cli.Command{
				Name: "list", Usage: "List dead letters", Flags: append(deadFilterFlags(), limitFlag()),
			}, p.listDeadLetters),
			p.clientCommand(cli.Command{
				Name: "groups", Usage: "Count dead letters by error",
				Description: "Errors that differ only in numbers, IDs and email addresses are one group. Pass a group's ID to the other\n" +
					"dead-letters commands with --group.",
				Flags: append(deadFilterFlags(),
					&cli.BoolFlag{Name: "count-all", Usage: "Examine all dead letters instead of at most 20,000"}, limitFlag()),
			}, p.groupDeadLetters),
			export,
			p.clientCommand(cli.Command{
				Name: "requeue", Usage: "Retry dead letters with a fresh set of attempts", ArgsUsage: "[ID...]",
				Description: "Select the dead letters by ID, with filter flags, or with --all.",
				Flags: append(selection(),
					&cli.StringFlag{Name: "to-queue", Usage: "Move the executions to this `QUEUE`", DefaultText: "their original queue"},
					&cli.StringFlag{Name: "payload", Usage: "Replace the payload with this `TEXT`"},
					&cli.StringFlag{Name: "payload-file", Usage: "Replace the payload with the contents of `FILE`, or - for standard input"},
					&cli.StringFlag{Name: "content-type", Usage: "Replace the payload's media `TYPE`"},
				),
			}, p.requeueDeadLetters),
			p.clientCommand(cli.Command{
				Name: "purge", Usage: "Delete dead letters permanently", ArgsUsage: "[ID...]", Flags: selection(),
				Description: "Select the dead letters by ID, with filter flags, or with --all.",
			}, p.purgeDeadLetters),
		},
	}
}

// deadFilterFlags returns the filters that all dead-letters commands share, so that list shows what purge would delete.
func deadFilterFlags() []cli.Flag {
	return []cli.Flag{
		&cli.StringFlag{Name: "queue", Usage: "Select dead letters in this `QUEUE`"},
		&cli.StringFlag{Name: "job", Usage: "Select dead letters of the job with this `ID`"},
		&cli.StringFlag{Name: "before", Usage: "Select executions that became dead letters before this `TIME` (RFC 3339, or an offset such as -7d)"},
		&cli.StringFlag{Name: "error-contains", Usage: "Select dead letters whose error contains `TEXT` (case-sensitive)"},
		&cli.StringFlag{Name: "reason", Usage: "Select by `REASON`: failed, poisoned (too many consecutive lost leases), or restored (from a backup)"},
		&cli.StringFlag{Name: "group", Usage: "Select the group with this `ID`, as shown by 'carillon dead-letters groups'"},
	}
}

func readDeadFilter(c *call) (*carillonv1.DeadLetterFilter, error) {
	before, err := instantFlag(c.Context, "before")
	if err != nil {
		return nil, err
	}
	reason, err := parseEnum(c.Context, "reason", "DEAD_REASON_", carillonv1.DeadReason_value)
	if err != nil {
		return nil, err
	}
	return &carillonv1.DeadLetterFilter{
		Tenant: c.tenant, Queue: c.String("queue"), JobId: c.String("job"), DeadBefore: before,
		ErrorContains: c.String("error-contains"), Reason: carillonv1.DeadReason(reason),
	}, nil
}

// deadListing returns a request that lists the dead letters matching f, in one group unless that is empty.
func deadListing(f *carillonv1.DeadLetterFilter, group string) *carillonv1.ListExecutionsRequest {
	return &carillonv1.ListExecutionsRequest{
		State: carillonv1.ExecutionState_EXECUTION_STATE_DEAD, Tenant: f.GetTenant(), Queue: f.GetQueue(), JobId: f.GetJobId(),
		DeadBefore: f.GetDeadBefore(), ErrorContains: f.GetErrorContains(), DeadReason: f.GetReason(), DeadGroup: group,
	}
}

func (p *program) listDeadLetters(ctx context.Context, c *call) error {
	filter, err := readDeadFilter(c)
	if err != nil {
		return err
	}
	return p.printExecutions(ctx, c, "deadLetters", deadListing(filter, c.String("group")))
}

// exportDeadLetters writes every matching dead letter, without a limit, so that it can serve as a backup before a purge. The
// timeout applies to each request.
func (p *program) exportDeadLetters(_ context.Context, c *call) error {
	filter, err := readDeadFilter(c)
	if err != nil {
		return err
	}
	req := deadListing(filter, c.String("group"))
	req.Payloads = true
	out := bufio.NewWriter(p.stdout)
	for e, err := range c.client.ListExecutions(c.Context.Context, req) {
		if err != nil {
			return errors.Join(err, out.Flush())
		}
		if e.GetRedacted() {
			return errors.Join(redactedExportError("dead letter", e.GetId()), out.Flush())
		}
		body, err := protojson.Marshal(e)
		if err != nil {
			return fmt.Errorf("encode dead letter %s: %w", e.GetId(), err)
		}
		var line bytes.Buffer
		if err := json.Compact(&line, body); err != nil { // protojson's spaces differ from run to run
			return fmt.Errorf("encode dead letter %s: %w", e.GetId(), err)
		}
		if _, err := fmt.Fprintf(jsonWriter{out}, "%s\n", line.Bytes()); err != nil {
			return fmt.Errorf("write dead letters: %w", err)
		}
	}
	return out.Flush()
}

func (p *program) requeueDeadLetters(ctx context.Context, c *call) error {
	ids, filter, err := deadLetters(c)
	if err != nil {
		return err
	}
	req := &carillonv1.RequeueDeadLettersRequest{
		ExecutionIds: ids, RequestId: c.String("request-id"), RequestedBy: byFlag(c.Context), ToQueue: c.String("to-queue"),
	}
	req.Filter, req.Group = filterOrGroup(c, filter)
	if c.IsSet("payload") || c.IsSet("payload-file") {
		if req.Payload, err = p.payload(c.Context); err != nil {
			return err
		}
		if req.Payload == nil {
			req.Payload = []byte{} // an empty file is a payload, too
		}
	}
	if c.IsSet("content-type") {
		req.ContentType = proto.String(c.String("content-type"))
	}
	task, err := c.client.RequeueDeadLetters(ctx, req)
	if err := p.showDeadLetterTask(c, "requeued", req.RequestId, task, err); err != nil {
		return err
	}
	if task.GetDoneCount() == 0 && task.GetSeenCount() > 0 {
		// The task does not distinguish between no matches and matches that were all rejected.
		err = printLine(p.stderr, "No dead letter of tenant %s was requeued. If 'carillon dead-letters list' shows some with this filter, "+
			"their queue is draining (undrain it, or give --to-queue), their job was deleted, or another job has their unique key.", c.tenant)
	}
	return err
}

func (p *program) purgeDeadLetters(ctx context.Context, c *call) error {
	ids, filter, err := deadLetters(c)
	if err != nil {
		return err
	}
	req := &carillonv1.PurgeDeadLettersRequest{
		ExecutionIds: ids, RequestId: c.String("request-id"), RequestedBy: byFlag(c.Context),
	}
	req.Filter, req.Group = filterOrGroup(c, filter)
	task, err := c.client.PurgeDeadLetters(ctx, req)
	return p.showDeadLetterTask(c, "purged", req.RequestId, task, err)
}

// deadLetters returns either the IDs given as arguments or the filter built from the flags. Exactly one of them is required, so
// that selecting everything takes an explicit --all.
func deadLetters(c *call) ([]string, *carillonv1.DeadLetterFilter, error) {
	filters := []string{"queue", "job", "before", "error-contains", "reason", "group"}
	filtered := c.Bool("all") || slices.ContainsFunc(filters, c.IsSet)
	switch ids := c.Args().Slice(); {
	case len(ids) > 0 && filtered:
		return nil, nil, usage(c.Context, "ids and filters cannot be used together")
	case len(ids) > 0:
		return ids, nil, nil
	case !filtered:
		return nil, nil, usage(c.Context, "specify execution ids, a filter or --all")
	}
	filter, err := readDeadFilter(c)
	return nil, filter, err
}

// showDeadLetterTask prints a task and warns about IDs that the server skipped. It returns an error if all were skipped.
func (p *program) showDeadLetterTask(c *call, done, requestID string, task *carillonv1.Task, err error) error {
	if err := p.showResumableTask(c, done, requestID, task, err); err != nil {
		return err
	}
	ids := slices.Sorted(slices.Values(c.Args().Slice()))
	named := uint64(len(slices.Compact(ids))) // the server counts each once
	switch {
	case task.GetDoneCount() >= named:
		return nil
	case task.GetDoneCount() == 0:
		return fmt.Errorf("dead letter %w; 'carillon executions get ID' shows what state an execution is in", client.ErrNotFound)
	}
	_, err = fmt.Fprintf(p.stderr, "Not %s: %d of %d. Use 'carillon executions get ID' to check an execution's state and queue.\n",
		done, named-task.GetDoneCount(), named)
	return err
}
