package cli

import (
	"fmt"
	"strconv"
	"strings"

	"github.com/urfave/cli/v2"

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

// units lists the size suffixes, longest first.
var units = []struct {
	name  string
	bytes uint64
}{
	{"KiB", 1 << 10}, {"MiB", 1 << 20}, {"GiB", 1 << 30}, {"TiB", 1 << 40}, {"kB", 1e3}, {"MB", 1e6}, {"GB", 1e9}, {"TB", 1e12}, {"B", 1}, {"", 1},
}

// sizeFlag reads a flag such as 2GiB, 500MB or 4096. It returns nil if the flag is not set.
func sizeFlag(c *cli.Context, flag string) (*uint64, error) {
	if !c.IsSet(flag) {
		return nil, nil
	}
	text := strings.TrimSpace(c.String(flag))
	for _, unit := range units {
		number, ok := strings.CutSuffix(text, unit.name)
		if !ok {
			continue
		}
		n, err := strconv.ParseUint(strings.TrimSpace(number), 10, 64)
		if err == nil && n <= ^uint64(0)/unit.bytes {
			return new(n * unit.bytes), nil
		}
		break
	}
	return nil, usage(c, "--%s: %q is not a size; give a whole number and a unit, such as 2GiB, 500MB or 4096", flag, text)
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
	for i := 3; i >= 0; i-- {
		if unit := units[i]; n >= unit.bytes {
			return strings.TrimSuffix(fmt.Sprintf("%.1f", float64(n)/float64(unit.bytes)), ".0") + unit.name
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
