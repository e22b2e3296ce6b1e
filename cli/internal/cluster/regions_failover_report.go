package cluster

import (
	"cmp"
	"fmt"
	"strings"

	"github.com/carillon-scheduler/carillon/cli/internal/cell"
	"github.com/carillon-scheduler/carillon/cli/internal/output"
	"github.com/carillon-scheduler/carillon/internal/text/statename"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// printPlan shows a failover with the possible loss of each shard.
func printPlan(print *output.Printer, f *carillonv1.Failover) error {
	blocks := [][][]string{failoverRows(f)}
	if len(f.GetShards()) > 0 {
		blocks = append(blocks, lossRows(f))
	}
	return print.Message(&carillonv1.FailOverResponse{Failover: f}, blocks...)
}

// printOutcome shows a finished failover and what to do next.
func printOutcome(print *output.Printer, f *carillonv1.Failover) error {
	if err := print.Message(&carillonv1.FailOverResponse{Failover: f}, failoverRows(f)); err != nil {
		return err
	}
	return output.Lines(print.Err, []string{
		"",
		fmt.Sprintf("The home is now %s. Unless the cluster has been released from quarantine since, no job fires or is accepted. Next:", f.To),
		"  1. Give producers and workers the addresses of the new home.",
		"  2. Repeat any change to settings, tokens or bindings that was made after the time of the control records.",
		"  3. Review 'carillon backup status', and run 'carillon backup release'.",
		"  4. Move the old home's data directories aside, because they may hold the lost writes. To get a standby again,",
		"     start the old home's nodes with empty data directories and --join.",
	})
}

func warnOfOldHome(notices output.Notices, f *carillonv1.Failover) error {
	return output.Lines(notices.Err, []string{
		"",
		fmt.Sprintf("If %s is only cut off, it still has its quorums: it accepts writes and runs jobs until you stop it or", cmp.Or(f.GetFrom(), "the old home")),
		"cut off its clients. Those writes are lost too, and jobs can run in both regions.",
		"",
	})
}

func failoverRows(f *carillonv1.Failover) [][]string {
	var lost []string
	for _, s := range f.GetShards() {
		if s.Node == "" {
			lost = append(lost, fmt.Sprint(s.Shard))
		}
	}
	point, control, recreated, scope := "-", "-", "-", ""
	if len(lost) > 0 {
		recreated, scope = "shards "+strings.Join(lost, ", ")+" (all their jobs are lost)", " for the other shards"
	}
	if f.GetRecoveryPoint() != nil {
		point = cell.Time(f.RecoveryPoint) + scope + " (later writes may be lost)"
	}
	if f.GetControlTime() != nil {
		control = cell.Time(f.ControlTime) + " (later changes to settings, tokens and consumers are lost)"
	}
	return cell.PresentRows([][]string{
		{"failover", fmt.Sprintf("from %s to %s, epoch %d: %s", cell.OrDash(f.GetFrom()), f.GetTo(), f.GetEpoch(), statename.Of(f.GetPhase()))},
		{"nodes", cell.OrDash(strings.Join(f.GetNodes(), ", "))},
		{"abandoned nodes", cell.OrDash(strings.Join(f.GetAbandonedNodes(), ", "))},
		{"recreated empty", recreated},
		{"recovery point", point},
		{"archive's recovery point", archivePoint(f, len(lost) > 0)},
		{"control records", control},
		{"message", cell.OrDash(f.GetMessage())},
	})
}

// archivePoint compares a restore of the archive with the failover.
func archivePoint(f *carillonv1.Failover, losesShards bool) string {
	switch point := f.GetArchiveRecoveryPoint(); {
	case point == nil:
		return "-"
	case losesShards:
		return cell.Time(point) + " (for all shards; consider 'carillon backup restore' instead)"
	case point.AsTime().After(f.RecoveryPoint.AsTime()):
		return cell.Time(point) + " (newer; 'carillon backup restore' may lose less, but takes longer)"
	default:
		return cell.Time(point) + " (not newer than the standby)"
	}
}

func lossRows(f *carillonv1.Failover) [][]string {
	rows := [][]string{{"SHARD", "COPY ON", "LAST INDEX", "POSSIBLE LOSS"}}
	for _, s := range f.Shards {
		loss := "writes after " + cell.Time(s.RecoveryPoint)
		switch {
		case s.Node == "":
			loss = "everything: it has no copy"
		case s.RecoveryPoint == nil:
			loss = "unknown: the copy has never caught up"
		}
		rows = append(rows, []string{fmt.Sprint(s.Shard), cell.OrDash(s.Node), fmt.Sprint(s.LastIndex), loss})
	}
	return rows
}
