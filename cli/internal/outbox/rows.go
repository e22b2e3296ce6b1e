package outbox

import (
	"context"
	"fmt"
	"strconv"
	"time"

	"github.com/urfave/cli/v2"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/carillon-scheduler/carillon/cli/internal/cell"
	"github.com/carillon-scheduler/carillon/cli/internal/cmd"
	"github.com/carillon-scheduler/carillon/cli/internal/exit"
	"github.com/carillon-scheduler/carillon/cli/internal/flags"
	"github.com/carillon-scheduler/carillon/cli/internal/output"
	"github.com/carillon-scheduler/carillon/client/sqljobs"
)

var (
	timeoutFlag = flags.Duration("timeout", "Timeout for the command, as a `DURATION`").Default(time.Minute)
	allFlag     = flags.String("all", "Select all rows in this `STATE` instead of naming ids: parked or ambiguous")
)

func listCommand() *cmd.Command {
	return &cmd.Command{
		Name: "list", Usage: "List the rows that have not become jobs, oldest first",
		Examples: `# Show the parked rows and their reasons.
			carillon outbox list --database-url-file db.url --state parked`,
		Flags: []flags.Flag{
			urlFileFlag, flags.String("state", "List only rows in this `STATE`: pending, waiting, parked or ambiguous"), flags.Limit, timeoutFlag,
		},
		Action: cmd.Offline(list),
	}
}

func retryCommand() *cmd.Command {
	return &cmd.Command{
		Name: "retry", Usage: "Send parked or ambiguous rows again", ArgsUsage: "[ID...]",
		Description: "First remove the cause, for example by correcting the row's job column. The job of an ambiguous row may have run\n" +
			"already, and would then run again. If any row cannot be retried, none is.",
		Examples: `# Retry one row.
			carillon outbox retry --database-url-file db.url 42
			# Retry all parked rows after widening the relay's grants.
			carillon outbox retry --database-url-file db.url --all parked`,
		Flags:  []flags.Flag{urlFileFlag, allFlag, timeoutFlag},
		Action: resolve("retried", (*sqljobs.Outbox).Retry),
	}
}

func discardCommand() *cmd.Command {
	return &cmd.Command{
		Name: "discard", Usage: "Delete rows without creating their jobs", ArgsUsage: "[ID...]",
		Description: "The next row of each sequence then proceeds. If any row is missing or is being sent, none is deleted.",
		Examples: `# Give up on two rows.
			carillon outbox discard --database-url-file db.url 42 43`,
		Flags:  []flags.Flag{urlFileFlag, allFlag, timeoutFlag},
		Action: resolve("discarded", (*sqljobs.Outbox).Discard),
	}
}

// withOutbox calls f with the selected outbox, and a context that ends after --timeout.
func withOutbox(c *cli.Context, f func(context.Context, *sqljobs.Outbox) error) error {
	if c.Duration("timeout") <= 0 {
		return exit.Usagef(c, "--timeout must be positive")
	}
	db, jobs, err := openDatabase(c)
	if err != nil {
		return err
	}
	defer db.Close()
	ctx, cancel := context.WithTimeout(c.Context, c.Duration("timeout"))
	defer cancel()
	outbox, err := jobs.Outbox(ctx, db)
	if err == nil {
		err = f(ctx, outbox)
	}
	return withoutServerAdvice(err)
}

func list(c *cli.Context, print *output.Printer) error {
	state, limit := sqljobs.State(c.String("state")), c.Int("limit")
	switch {
	case state != "" && !state.IsValid():
		return exit.Usagef(c, "--state must be pending, waiting, parked or ambiguous, is %q", state)
	case limit < 0:
		return exit.Usagef(c, "--limit must not be negative, is %d", limit)
	}
	return withOutbox(c, func(ctx context.Context, outbox *sqljobs.Outbox) error {
		rows, err := outbox.List(ctx, state, limit+min(limit, 1)) // one more shows whether the list is complete
		if err != nil {
			return err
		}
		if limit == 0 || len(rows) <= limit {
			return printRows(print, rows)
		}
		if err := printRows(print, rows[:limit]); err != nil {
			return err
		}
		return print.Notef("There are more than %d results; raise --limit to see them.", limit)
	})
}

func printRows(print *output.Printer, rows []sqljobs.Row) error {
	table := [][]string{{"ID", "STATE", "CREATED", "TRIES", "SEQUENCE", "JOB", "ERROR"}}
	for _, r := range rows {
		table = append(table, []string{
			fmt.Sprint(r.ID), string(r.State), cell.Time(timestamppb.New(r.CreateTime)), fmt.Sprint(r.Tries),
			cell.FirstLine(r.SequenceKey), cell.FirstLine(r.Job), cell.OrDash(r.Error),
		})
	}
	return print.Report(map[string][]sqljobs.Row{"rows": append([]sqljobs.Row{}, rows...)}, table)
}

// resolve returns the action that changes the selected rows and prints their number under a name.
func resolve(name string, change func(*sqljobs.Outbox, context.Context, ...int64) (int, error)) cmd.Offline {
	return func(c *cli.Context, print *output.Printer) error {
		ids, all, err := readSelection(c)
		if err != nil {
			return err
		}
		return withOutbox(c, func(ctx context.Context, outbox *sqljobs.Outbox) (err error) {
			if all != "" {
				if ids, err = outbox.IDs(ctx, all); err != nil {
					return err
				}
			}
			n, err := change(outbox, ctx, ids...)
			if err != nil {
				return err
			}
			return print.Report(map[string]int{name: n}, [][]string{{name, fmt.Sprint(n)}})
		})
	}
}

// readSelection returns either the ids in the arguments or the state of --all.
func readSelection(c *cli.Context) (ids []int64, all sqljobs.State, err error) {
	switch all = sqljobs.State(c.String("all")); {
	case (all != "") == c.Args().Present():
		return nil, "", exit.Usagef(c, "give either the ids of rows or --all STATE")
	case all != "" && all != sqljobs.Parked && all != sqljobs.Ambiguous:
		return nil, "", exit.Usagef(c, "--all must be parked or ambiguous, is %q", all)
	}
	for i, arg := range c.Args().Slice() {
		id, err := strconv.ParseInt(arg, 10, 64)
		if err != nil {
			return nil, "", exit.Usagef(c, "argument %d is not a number; 'carillon outbox list' shows the ids of rows", i+1)
		}
		ids = append(ids, id)
	}
	return ids, all, nil
}
