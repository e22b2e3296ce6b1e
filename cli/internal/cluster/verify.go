package cluster

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/carillon-scheduler/carillon/cli/internal/cell"
	"github.com/carillon-scheduler/carillon/cli/internal/cmd"
	"github.com/carillon-scheduler/carillon/cli/internal/exit"
	"github.com/carillon-scheduler/carillon/cli/internal/flags"
	"github.com/carillon-scheduler/carillon/internal/text/statename"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

const (
	// verifyAtOnce is the number of shards per request. Progress is printed after each request.
	verifyAtOnce = 8
	// verifyTimeout is the default of --timeout. A cluster with a billion jobs takes hours.
	verifyTimeout = 24 * time.Hour
)

func verifyCommand() *cmd.Command {
	return &cmd.Command{
		Name: "verify", Usage: "Check that each shard's replicas are identical and consistent",
		Description: "All replicas of a shard check their state at the same log index, and the results are compared. Nothing is\n" +
			"changed. The exit code is 1 if a problem is found or a shard could not be checked completely.",
		Examples: `# Verify shards 3 and 4.
			carillon cluster verify --shard 3 --shard 4`,
		Flags:  []flags.Flag{flags.Uints("shard", "`SHARD` to verify; repeatable").DefaultText("all")},
		Action: cmd.Remote(verifyCluster), Timeout: verifyTimeout,
	}
}

func verifyCluster(ctx context.Context, c *cmd.Call) error {
	shards, err := shardsToVerify(ctx, c)
	if err != nil {
		return err
	}
	report := &carillonv1.VerifyClusterResponse{Result: carillonv1.VerifyResult_VERIFY_RESULT_OK}
	err = verifyShards(ctx, c, shards, report)
	if len(report.Shards) == 0 && err != nil {
		return err
	}
	// Print partial results even after an error, because they may have taken an hour to compute.
	printed := c.Print.Message(report, verifyRows(report))
	return errors.Join(printed, reportError(report), err)
}

// verifyShards verifies the shards in batches and adds the results to report. It stops at the first failed request.
func verifyShards(ctx context.Context, c *cmd.Call, shards []uint32, report *carillonv1.VerifyClusterResponse) error {
	for at := range slices.Chunk(shards, verifyAtOnce) {
		res, err := c.Client.VerifyCluster(ctx, &carillonv1.VerifyClusterRequest{Shards: at})
		if err != nil {
			return exit.WithProgress(fmt.Errorf("verify %d of %d shards: %w", len(shards)-len(report.Shards), len(shards), err),
				"%d of %d shards were checked", len(report.Shards), len(shards))
		}
		report.Shards = append(report.Shards, res.GetShards()...)
		report.Result = max(report.Result, res.GetResult())
		if len(report.Shards) < len(shards) {
			if err := c.Print.Notef("%d of %d shards checked, %d with problems or incomplete",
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
		return exit.Damaged(err)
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
func shardsToVerify(ctx context.Context, c *cmd.Call) (shards []uint32, err error) {
	if shards = flags.ReadUint32s(c.Context, "shard"); len(shards) > 0 {
		slices.Sort(shards)
		return slices.Compact(shards), nil
	}
	cluster, err := c.Client.GetCluster(ctx, &carillonv1.GetClusterRequest{})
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
		result := statename.Of(s.GetResult())
		first := "-"
		if len(s.GetProblems()) > 0 {
			first = s.GetProblems()[0]
		}
		rows = append(rows, []string{
			fmt.Sprint(s.GetShard()), result, fmt.Sprint(s.GetIndex()), fmt.Sprint(count), cell.OrDash(strings.Join(nodes, ",")), first,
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
