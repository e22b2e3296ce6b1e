package cli

import (
	"fmt"
	"strings"

	"github.com/urfave/cli/v2"

	"github.com/carillon-scheduler/carillon/internal/userinput"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// quotaFlags returns the flags that set a tenant's quota.
func quotaFlags() []cli.Flag {
	return []cli.Flag{
		&cli.Uint64Flag{Name: "max-pending", Usage: "Quota: reject new work once the tenant has `N` jobs waiting to fire; 0 means no limit"},
		&cli.Uint64Flag{Name: "max-ready", Usage: "Quota: reject new work once the tenant has `N` ready executions; 0 means no limit"},
		&cli.StringFlag{Name: "max-stored", Usage: "Quota: reject new work once the tenant stores this `SIZE`, such as 2GiB or 500MB; 0 means no limit"},
	}
}

// sizeFlag reads a flag such as 2GiB, 500MB or 4096. It returns nil if the flag is not set.
func sizeFlag(c *cli.Context, flag string) (*uint64, error) {
	if !c.IsSet(flag) {
		return nil, nil
	}
	size, err := userinput.ParseSize(c.String(flag))
	if err != nil {
		return nil, usage(c, "--%s: %v", flag, err)
	}
	return &size, nil
}

// numberOf reads a flag that holds a large number. It returns nil if the flag is not set.
func numberOf(c *cli.Context, flag string) *uint64 {
	if !c.IsSet(flag) {
		return nil
	}
	return new(c.Uint64(flag))
}

// readQuota reads the flags of a quota into a patch.
func readQuota(c *cli.Context, patch *carillonv1.TenantPatch) (err error) {
	patch.MaxPendingJobs, patch.MaxReadyExecutions = numberOf(c, "max-pending"), numberOf(c, "max-ready")
	patch.MaxStoredBytes, err = sizeFlag(c, "max-stored")
	return err
}

// sizeText formats a byte count in the largest binary unit that it reaches.
func sizeText(n uint64) string {
	for i, unit := range []string{"TiB", "GiB", "MiB", "KiB"} {
		if bytes := uint64(1) << (40 - 10*i); n >= bytes {
			return strings.TrimSuffix(fmt.Sprintf("%.1f", float64(n)/float64(bytes)), ".0") + unit
		}
	}
	return fmt.Sprint(n, "B")
}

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
		{"stored", t.GetUsage().GetStoredBytes(), t.GetMaxStoredBytes(), sizeText},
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
