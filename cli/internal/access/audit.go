package access

import (
	"context"
	"fmt"

	"github.com/carillon-scheduler/carillon/cli/internal/cell"
	"github.com/carillon-scheduler/carillon/cli/internal/cmd"
	"github.com/carillon-scheduler/carillon/cli/internal/flags"
	"github.com/carillon-scheduler/carillon/internal/text/statename"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// AuditCommand declares the audit command.
func AuditCommand() *cmd.Command {
	return &cmd.Command{
		Name: "audit", Usage: "Read the audit log of privileged actions",
		Description: "The audit log records who did what, from where, when, and with what outcome. Records are replicated and kept\n" +
			"for 400 days. Reading them needs the admin role.",
		Examples: `# Show the latest privileged actions.
			carillon audit list`,
		Subcommands: []*cmd.Command{
			{
				Name: "list", Usage: "List audit records, newest first",
				Examples: `# Show what one token did in the last day.
					carillon audit list --since 24h --actor token:ci
					# Show who has purged anything in January, with details and request ids.
					carillon audit list --category purge --since 2026-01-01T00:00:00Z --until 2026-02-01T00:00:00Z -o json
					# Show all actions on one tenant's jobs.
					carillon audit list --target 'job/acme/*' --limit 0`,
				Flags: []flags.Flag{
					flags.PastTime("since", "List only records from this `TIME` on, or from a duration ago such as 24h"),
					flags.PastTime("until", "List only records before this `TIME`, or before a duration ago such as 1h"),
					flags.String("actor", "List only records of this `IDENTITY`, such as token:ci; a final * matches a prefix"),
					flags.String("target", "List only records of this `TARGET`, such as queue/mail; a final * matches a prefix"),
					flags.String("category", "List only records of this `CATEGORY`: change, access, purge, export, payload-read, recovery or denial"),
					flags.Limit,
				},
				Action: cmd.Remote(listAuditRecords),
			},
		},
	}
}

func listAuditRecords(ctx context.Context, c *cmd.Call) (err error) {
	req := &carillonv1.ListAuditRecordsRequest{Actor: c.String("actor"), Target: c.String("target"), PageSize: c.PageSize()}
	if req.Since, err = flags.ReadPastTime(c.Context, "since"); err != nil {
		return err
	}
	if req.Until, err = flags.ReadPastTime(c.Context, "until"); err != nil {
		return err
	}
	if req.Category, err = flags.ReadEnum[carillonv1.AuditCategory](c.Context, "category"); err != nil {
		return err
	}
	header := []string{"TIME", "ACTOR", "ADDRESS", "CATEGORY", "ACTION", "TARGET", "OUTCOME", "COUNT", "DETAIL"}
	return cmd.List(c, "records", c.Client.ListAuditRecords(ctx, req), header, func(r *carillonv1.AuditRecord) []string {
		return []string{
			cell.Time(r.GetTime()), cell.OrDash(r.GetActor()), cell.OrDash(r.GetAddress()), statename.Of(r.GetCategory()), r.GetAction(),
			cell.OrDash(r.GetTarget()), r.GetOutcome(), fmt.Sprint(r.GetCount()), cell.FirstLine(r.GetDetail()),
		}
	})
}
