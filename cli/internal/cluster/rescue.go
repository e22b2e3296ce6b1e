package cluster

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"os"
	"strings"

	"github.com/urfave/cli/v2"

	"github.com/carillon-scheduler/carillon/cli/internal/cell"
	"github.com/carillon-scheduler/carillon/cli/internal/cmd"
	"github.com/carillon-scheduler/carillon/cli/internal/flags"
	"github.com/carillon-scheduler/carillon/cli/internal/output"
	"github.com/carillon-scheduler/carillon/node/rescue"
)

// rescueCommand returns the last-resort recovery command. It works directly on a data directory, without a server.
func rescueCommand() *cmd.Command {
	return &cmd.Command{
		Name: "rescue", Usage: "Recover a cluster from one surviving disk after a majority is permanently lost",
		Description: "Run this on the surviving node's machine while that node is stopped. It shows what the disk contains and,\n" +
			"after you confirm by typing the node's name (or with --yes), turns it into a one-node cluster. Then start that\n" +
			"node as usual, and the other nodes with empty data directories.\n\n" +
			"Data that existed only on the lost disks is lost. A rescue cannot be undone, so copy the directory first. If\n" +
			"it is interrupted, run it again; the node will not start until the rescue is complete.",
		Examples: `# Recover from the disk of the stopped node n1, after copying the directory.
			carillon cluster rescue --data /var/lib/carillon/n1`,
		Flags: []flags.Flag{
			flags.String("data", "Data `DIRECTORY` of the surviving node").Required(),
			encryptionKeyFlag,
			flags.Bool("yes", "Do not ask for confirmation"),
			flags.Bool("accept-lost-shards", "Recreate shards that have no data on this disk as empty shards"),
			flags.String("output", "Output `FORMAT` of the findings: table or json").Alias("o").Default("table"),
		},
		Action: cmd.Offline(func(c *cli.Context, print *output.Printer) (err error) {
			// Of what the databases say only errors are of interest: that other nodes are not there is known.
			logger := print.Logger(slog.LevelError)
			rescue, err := rescue.Open(c.Context, c.String("data"), c.String("encryption-key-file"), logger, os.Exit)
			if err != nil {
				return err
			}
			defer func() { err = errors.Join(err, rescue.Close()) }()
			return runRescue(c, print, rescue)
		}),
	}
}

func runRescue(c *cli.Context, print *output.Printer, rescue *rescue.Rescue) error {
	if err := print.Report(rescue.Found, rescueBlocks(rescue.Found)...); err != nil {
		return err
	}
	if err := rescue.Possible(c.Bool("accept-lost-shards")); err != nil {
		return err
	}
	if _, err := fmt.Fprint(c.App.ErrWriter, rescueWarning(rescue.Found)); err != nil {
		return err
	}
	if !c.Bool("yes") {
		if err := confirmRescue(c.Context, c.App.Reader, print.Err, rescue.Found.Node); err != nil {
			return err
		}
	}
	if err := rescue.Run(c.Context, c.Bool("accept-lost-shards")); err != nil {
		return err
	}
	return print.Notef("Done. Start %s as usual, then start the other nodes with their usual flags and empty data directories.",
		rescue.Found.Node)
}

func rescueWarning(f rescue.Findings) string {
	var names []string
	for _, s := range f.Others {
		names = append(names, output.Escape(s.Node))
	}
	others := strings.Join(names, " and ")
	if others == "" {
		others = "all other nodes" // an interrupted rescue no longer lists them
	}
	return fmt.Sprintf("WARNING: this abandons the disks of %[1]s. Writes that they acknowledged but this disk never received are lost,\n"+
		"and a node must never be started on an abandoned disk. If one of those disks still exists,\n"+
		"stop here and start its node: with a majority, nothing is lost.\nThis command cannot check whether %[1]s can be started.\n"+
		"No other node may be running, except nodes that are waiting with an empty data directory.\n", others)
}

// confirmRescue asks the user to confirm by typing the node's name.
func confirmRescue(ctx context.Context, stdin io.Reader, stderr io.Writer, name string) error {
	return flags.Confirm(ctx, stdin, stderr, fmt.Sprintf("To continue, type the name of the surviving node (%s): ", name), name)
}

func rescueBlocks(f rescue.Findings) [][][]string {
	begun := "no"
	if f.Begun {
		begun = "yes, and not ended"
	}
	blocks := [][][]string{{{"cluster", f.Cluster}, {"node", f.Node}, {"store", f.Store}, {"rescue begun", begun}}}
	if len(f.Others) > 0 {
		rows := [][]string{{"GIVEN UP", "STORE", "ADDRESS", "CONTROL"}}
		for _, s := range f.Others {
			control := "-"
			if s.Control {
				control = "member"
			}
			rows = append(rows, []string{s.Node, s.Store, s.Address, control})
		}
		blocks = append(blocks, rows)
	}
	if len(f.Shards) > 0 {
		rows := [][]string{{"SHARD", "REPLICA", "VOTERS", "LOG END", "COMMIT", "APPLIED", "RESCUE"}}
		for _, s := range f.Shards {
			outcome := "possible"
			if s.Lost != "" {
				outcome = "none: " + s.Lost
			}
			rows = append(rows, []string{
				fmt.Sprint(s.Shard), fmt.Sprint(s.Replica), cell.OrDash(strings.Join(s.Voters, ",")), fmt.Sprint(s.LogEnd),
				fmt.Sprint(s.Commit), fmt.Sprint(s.Applied), outcome,
			})
		}
		blocks = append(blocks, rows)
	}
	return blocks
}
