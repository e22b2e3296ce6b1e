package cli

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/urfave/cli/v2"

	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

const (
	// verifyAtOnce is the number of shards per request. Progress is printed after each request.
	verifyAtOnce = 8
	// verifyTimeout is the default of --timeout. A cluster with a billion jobs takes hours.
	verifyTimeout = 24 * time.Hour
)

func (p *program) verifyCommand() *cli.Command {
	command := p.clientCommand(cli.Command{
		Name: "verify", Usage: "Check that each shard's replicas are identical and consistent",
		Description: "All replicas of a shard check their state at the same log index, and the results are compared. Nothing is\n" +
			"changed. The exit code is 1 if a problem is found or a shard could not be checked completely.",
		Flags: []cli.Flag{&cli.UintSliceFlag{Name: "shard", Usage: "`SHARD` to verify; repeatable", DefaultText: "all"}},
	}, p.verifyCluster)
	for _, f := range command.Flags {
		if timeout, ok := f.(*cli.DurationFlag); ok && timeout.Name == "timeout" {
			timeout.Value = verifyTimeout
		}
	}
	return command
}

func (p *program) verifyCluster(ctx context.Context, c *call) error {
	shards, err := shardsToVerify(ctx, c)
	if err != nil {
		return err
	}
	report := &carillonv1.VerifyClusterResponse{Result: carillonv1.VerifyResult_VERIFY_RESULT_OK}
	err = p.verifyShards(ctx, c, shards, report)
	if len(report.Shards) == 0 && err != nil {
		return err
	}
	// Print partial results even after an error, because they may have taken an hour to compute.
	printed := c.print.message(report, func() [][]string { return verifyRows(report) })
	return errors.Join(printed, reportError(report), err)
}

// verifyShards verifies the shards in batches and adds the results to report. It stops at the first failed request.
func (p *program) verifyShards(ctx context.Context, c *call, shards []uint32, report *carillonv1.VerifyClusterResponse) error {
	for at := range slices.Chunk(shards, verifyAtOnce) {
		res, err := c.client.VerifyCluster(ctx, &carillonv1.VerifyClusterRequest{Shards: at})
		if err != nil {
			return withProgress(fmt.Errorf("verify %d of %d shards: %w", len(shards)-len(report.Shards), len(shards), err),
				"%d of %d shards were checked", len(report.Shards), len(shards))
		}
		report.Shards = append(report.Shards, res.GetShards()...)
		report.Result = max(report.Result, res.GetResult())
		if len(report.Shards) < len(shards) {
			if _, err := fmt.Fprintf(p.stderr, "%d of %d shards checked, %d with problems or incomplete\n",
				len(report.Shards), len(shards), notOK(report)); err != nil {
				return err
			}
		}
	}
	return nil
}

// reportError returns an error unless every shard in the report passed.
func reportError(report *carillonv1.VerifyClusterResponse) error {
	if report.Result == carillonv1.VerifyResult_VERIFY_RESULT_OK {
		return nil
	}
	err := fmt.Errorf("%d of %d shards have problems or could not be verified completely", notOK(report), len(report.Shards))
	if report.Result == carillonv1.VerifyResult_VERIFY_RESULT_WRONG {
		return &verifyError{err}
	}
	return err
}

// notOK counts the shards that have problems or were not verified completely.
func notOK(report *carillonv1.VerifyClusterResponse) (n int) {
	for _, s := range report.GetShards() {
		if s.GetResult() != carillonv1.VerifyResult_VERIFY_RESULT_OK {
			n++
		}
	}
	return n
}

// shardsToVerify returns the shards given by --shard, or else all shards.
func shardsToVerify(ctx context.Context, c *call) (shards []uint32, err error) {
	if shards = uint32sFlag(c.Context, "shard"); len(shards) > 0 {
		slices.Sort(shards)
		return slices.Compact(shards), nil
	}
	cluster, err := c.client.GetCluster(ctx, &carillonv1.GetClusterRequest{})
	for _, s := range cluster.GetShards() {
		shards = append(shards, s.GetId())
	}
	return shards, err
}

func verifyRows(report *carillonv1.VerifyClusterResponse) [][]string {
	rows := [][]string{{"SHARD", "RESULT", "ENTRY", "ROWS", "REPLICAS", "FOUND"}}
	for _, s := range report.GetShards() {
		var nodes []string
		var count uint64
		for _, r := range s.GetReplicas() {
			if r.GetDone() {
				nodes = append(nodes, r.GetNode())
				count = max(count, r.GetRows())
			}
		}
		result := strings.ToLower(strings.TrimPrefix(s.GetResult().String(), "VERIFY_RESULT_"))
		first := "-"
		if len(s.GetProblems()) > 0 {
			first = s.GetProblems()[0]
		}
		rows = append(rows, []string{
			fmt.Sprint(s.GetShard()), result, fmt.Sprint(s.GetIndex()), fmt.Sprint(count), orDash(strings.Join(nodes, ",")), first,
		})
		for _, problem := range s.GetProblems()[min(1, len(s.GetProblems())):] {
			rows = append(rows, []string{"", "", "", "", "", problem})
		}
		for _, r := range s.GetReplicas() {
			rows = append(rows, violationRows(r.GetNode(), r.GetViolations())...)
		}
		rows = append(rows, violationRows("", s.GetClusterViolations())...)
	}
	return rows
}

func violationRows(node string, violations []*carillonv1.Violation) (rows [][]string) {
	for _, v := range violations {
		rows = append(rows, []string{"", "", "", "", node, fmt.Sprintf("%s: %s, row %s", v.GetRule(), v.GetDetail(), v.GetRow())})
	}
	return rows
}
