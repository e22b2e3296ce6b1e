package cli

import (
	"bufio"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"os"
	"strings"

	"github.com/urfave/cli/v2"

	"github.com/carillon-scheduler/carillon/cli/internal/input"
	"github.com/carillon-scheduler/carillon/node"
)

// rescueCommand returns the last-resort recovery command. It works directly on a data directory, without a server.
func (p *program) rescueCommand() *cli.Command {
	return &cli.Command{
		Name: "rescue", Usage: "Recover a cluster from one surviving disk after a majority is permanently lost",
		Description: "Run this on the surviving node's machine while that node is stopped. It shows what the disk contains and,\n" +
			"after you confirm by typing the node's name (or with --yes), turns it into a one-node cluster. Then start that\n" +
			"node as usual, and the other nodes with empty data directories.\n\n" +
			"Data that existed only on the lost disks is lost. A rescue cannot be undone, so copy the directory first. If\n" +
			"it is interrupted, run it again; the node will not start until the rescue is complete.",
		Flags: []cli.Flag{
			&cli.StringFlag{Name: "data", Required: true, Usage: "Data `DIRECTORY` of the surviving node"},
			encryptionKeyFlag(false),
			&cli.BoolFlag{Name: "yes", Usage: "Do not ask for confirmation"},
			&cli.BoolFlag{Name: "accept-lost-shards", Usage: "Recreate shards that have no data on this disk as empty shards"},
			&cli.StringFlag{
				Name: "output", Aliases: []string{"o"}, Value: "table", Usage: "Output `FORMAT` of the findings: table or json",
			},
		},
		Action: func(c *cli.Context) (err error) {
			if err := checkArguments(c, ""); err != nil {
				return err
			}
			print, err := newPrinter(c, p.stdout)
			if err != nil {
				return err
			}
			// Of what the databases say only errors are of interest: that other nodes are not there is known.
			logger := slog.New(slog.NewTextHandler(p.stderr, &slog.HandlerOptions{Level: slog.LevelError}))
			rescue, err := node.OpenRescueWithOptions(c.Context, c.String("data"), node.RescueOptions{
				Logger: logger, Exit: os.Exit, EncryptionKeyFile: c.String("encryption-key-file"),
			})
			if err != nil {
				return err
			}
			defer func() { err = errors.Join(err, rescue.Close()) }()
			return p.rescue(c, print, rescue)
		},
	}
}

func (p *program) rescue(c *cli.Context, print *printer, rescue *node.Rescue) error {
	if err := print.rescueFindings(rescue.Found); err != nil {
		return err
	}
	if err := rescue.Possible(c.Bool("accept-lost-shards")); err != nil {
		return err
	}
	if _, err := fmt.Fprint(p.stderr, rescueWarning(rescue.Found)); err != nil {
		return err
	}
	if !c.Bool("yes") {
		if err := p.confirmRescue(c.Context, rescue.Found.Node); err != nil {
			return err
		}
	}
	if err := rescue.Run(c.Context, c.Bool("accept-lost-shards")); err != nil {
		return err
	}
	return printLine(p.stderr, "Done. Start %s as usual, then start the other nodes with their usual flags and empty data directories.",
		rescue.Found.Node)
}

func rescueWarning(f node.RescueFindings) string {
	var names []string
	for _, s := range f.Others {
		names = append(names, escape(s.Node))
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
func (p *program) confirmRescue(ctx context.Context, name string) error {
	return p.confirm(ctx, fmt.Sprintf("To continue, type the name of the surviving node (%s): ", name), name)
}

// maxAnswer is the maximum length of a reply to a confirmation prompt, in bytes.
const maxAnswer = 4 << 10

// confirm prints question and returns an error unless the user types word.
func (p *program) confirm(ctx context.Context, question, word string) error {
	if _, err := fmt.Fprint(p.stderr, escape(question)); err != nil {
		return err
	}
	in, err := input.Opener{Stdin: p.stdin, Idle: defaultInputTimeout}.Open(ctx, input.Stdin)
	if err != nil {
		return err
	}
	defer in.Close()
	line, err := bufio.NewReader(io.LimitReader(in, maxAnswer)).ReadString('\n')
	switch {
	case err != nil && err != io.EOF:
		return fmt.Errorf("not confirmed: nothing was changed: %w", err)
	case strings.TrimSpace(line) != word:
		return errors.New("not confirmed: nothing was changed")
	}
	return nil
}

func (p *printer) rescueFindings(f node.RescueFindings) error {
	if p.json {
		body, err := json.MarshalIndent(f, "", "  ")
		if err != nil {
			return fmt.Errorf("encode findings: %w", err)
		}
		_, err = fmt.Fprintf(p.w, "%s\n", body)
		return err
	}
	for i, rows := range rescueBlocks(f) {
		if i > 0 {
			if _, err := fmt.Fprintln(p.w); err != nil {
				return err
			}
		}
		if err := p.table(rows); err != nil {
			return err
		}
	}
	return nil
}

func rescueBlocks(f node.RescueFindings) [][][]string {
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
				fmt.Sprint(s.Shard), fmt.Sprint(s.Replica), orDash(strings.Join(s.Voters, ",")), fmt.Sprint(s.LogEnd),
				fmt.Sprint(s.Commit), fmt.Sprint(s.Applied), outcome,
			})
		}
		blocks = append(blocks, rows)
	}
	return blocks
}
