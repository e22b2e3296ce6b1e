package queues

import (
	"fmt"
	"slices"
	"strings"

	"github.com/urfave/cli/v2"

	"github.com/carillon-scheduler/carillon/cli/internal/cell"
	"github.com/carillon-scheduler/carillon/cli/internal/cmd"
	"github.com/carillon-scheduler/carillon/cli/internal/flags"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// tenantFields are the flags for the fields that Tenant and TenantPatch share.
var tenantFields = []flags.Flag{
	flags.Int64("weight", "The tenant's `WEIGHT` when it shares workers with other tenants").DefaultText("unchanged, initially 1").Sets("weight"),
	rateFlag,
	flags.Uint64("max-pending", "Quota: reject new work once the tenant has `N` jobs waiting to fire; 0 means no limit").Sets("max_pending_jobs"),
	flags.Uint64("max-ready", "Quota: reject new work once the tenant has `N` ready executions; 0 means no limit").Sets("max_ready_executions"),
	flags.String("max-stored", "Quota: reject new work once the tenant stores this `SIZE`, such as 2GiB or 500MB; 0 means no limit").
		Sets("max_stored_bytes").ReadWith(readSizeField),
	retentionFlag,
	labelsFlag,
}

func readSizeField(c *cli.Context, name string) (any, error) { return flags.ReadSize(c, name) }

// quotaRows returns a tenant's usage and quota. Usage is counted only for tenants that have a quota.
func quotaRows(t *carillonv1.Tenant) [][]string {
	if t.GetMaxPendingJobs()+t.GetMaxReadyExecutions()+t.GetMaxStoredBytes() == 0 {
		return [][]string{{"quota", "none"}}
	}
	number := func(n uint64) string { return fmt.Sprint(n) }
	rows := [][]string{}
	for _, f := range []struct {
		name       string
		have, most uint64
		text       func(uint64) string
	}{
		{"pending", t.GetUsage().GetPendingJobs(), t.GetMaxPendingJobs(), number},
		{"ready", t.GetUsage().GetReadyExecutions(), t.GetMaxReadyExecutions(), number},
		{"stored", t.GetUsage().GetStoredBytes(), t.GetMaxStoredBytes(), cell.Size},
	} {
		most := "any"
		if f.most > 0 {
			most = f.text(f.most)
		}
		text := f.text(f.have) + " of " + most
		if t.GetUsage() == nil { // the caller may not read all queues
			text = "at most " + most
			if f.most == 0 {
				text = "no limit"
			}
		}
		if t.GetUsage().GetCounting() {
			text += ", still counting"
		}
		rows = append(rows, []string{f.name, text})
	}
	return rows
}

// tenantLimitsText lists a tenant's rate limit and quota under the names of their flags.
func tenantLimitsText(t *carillonv1.Tenant) string {
	var set []string
	if r := t.GetStartRate(); r != nil {
		set = append(set, "rate="+rateText(r))
	}
	if n := t.GetMaxPendingJobs(); n > 0 {
		set = append(set, fmt.Sprint("max-pending=", n))
	}
	if n := t.GetMaxReadyExecutions(); n > 0 {
		set = append(set, fmt.Sprint("max-ready=", n))
	}
	if n := t.GetMaxStoredBytes(); n > 0 {
		set = append(set, "max-stored="+cell.Size(n))
	}
	return cell.OrDash(strings.Join(set, ","))
}

func showTenant(c *cmd.Call, t *carillonv1.Tenant, pending []uint32) error {
	rows := [][]string{{"name", t.GetName()}, {"paused", pausedText(t.GetPaused(), t.GetPauseReason())}}
	if t.GetPaused() {
		rows = append(rows, PauseRows(t.GetPausedBy(), t.GetPauseUntil(), t.GetResumeRule())...)
	}
	return c.Print.Change(t, slices.Concat(rows, [][]string{
		{"deleting", fmt.Sprint(t.GetDeleting())}, {"retention", cell.Duration(t.GetRetention())},
		{"weight", fmt.Sprint(max(t.GetWeight(), 1))}, {"start rate", rateText(t.GetStartRate())},
	}, quotaRows(t), [][]string{
		{"labels", cell.OrDash(cell.Pairs(t.GetLabels()))}, {"version", fmt.Sprint(t.GetVersion())},
		{"created", cell.Time(t.GetCreateTime())}, {"updated", cell.Time(t.GetUpdateTime())},
	}), pending)
}
