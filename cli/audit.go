package cli

import (
	"context"
	"fmt"

	"github.com/urfave/cli/v2"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/carillon-scheduler/carillon/cli/manifest"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

var auditExamples = map[string]string{
	"carillon audit": `# Show the latest privileged actions.
		carillon audit list`,
	"carillon audit list": `# Show what one token did in the last day.
		carillon audit list --since 24h --actor token:ci
		# Show who has purged anything in January, with details and request ids.
		carillon audit list --category purge --since 2026-01-01T00:00:00Z --until 2026-02-01T00:00:00Z -o json
		# Show all actions on one tenant's jobs.
		carillon audit list --target 'job/acme/*' --limit 0`,
}

func (p *program) auditCommands() []*cli.Command {
	return []*cli.Command{{
		Name: "audit", Usage: "Read the audit log of privileged actions",
		Description: "The audit log records who did what, from where, when, and with what outcome. Records are replicated and kept\n" +
			"for 400 days. Reading them needs the admin role.",
		Subcommands: []*cli.Command{
			p.clientCommand(cli.Command{
				Name: "list", Usage: "List audit records, newest first",
				Flags: []cli.Flag{
					&cli.GenericFlag{Name: "since", Usage: "List only records from this `TIME` on, or from a duration ago such as 24h", Value: &pastTime{}},
					&cli.GenericFlag{Name: "until", Usage: "List only records before this `TIME`, or before a duration ago such as 1h", Value: &pastTime{}},
					&cli.StringFlag{Name: "actor", Usage: "List only records of this `IDENTITY`, such as token:ci; a final * matches a prefix"},
					&cli.StringFlag{Name: "target", Usage: "List only records of this `TARGET`, such as queue/mail; a final * matches a prefix"},
					&cli.StringFlag{
						Name: "category", Usage: "List only records of this `CATEGORY`: change, access, purge, export, payload-read, recovery or denial",
					},
					limitFlag(),
				},
			}, p.listAuditRecords),
		},
	}}
}

// pastTime is the value of a flag that holds an instant, or a duration that counts back from now even without a sign.
type pastTime struct{ text string }

// Set implements cli.Generic. It gives an unsigned duration a minus sign.
func (t *pastTime) Set(s string) error {
	t.text = s
	if _, err := manifest.ParseDuration("-" + s); err == nil {
		t.text = "-" + s
	}
	return nil
}

func (t *pastTime) String() string { return t.text }

func (p *program) listAuditRecords(ctx context.Context, c *call) (err error) {
	req := &carillonv1.ListAuditRecordsRequest{Actor: c.String("actor"), Target: c.String("target"), PageSize: pageSize(c.Int("limit"))}
	if req.Since, err = pastTimeFlag(c, "since"); err != nil {
		return err
	}
	if req.Until, err = pastTimeFlag(c, "until"); err != nil {
		return err
	}
	category, err := parseEnum(c.Context, "category", "AUDIT_CATEGORY_", carillonv1.AuditCategory_value)
	if err != nil {
		return err
	}
	req.Category = carillonv1.AuditCategory(category)
	header := []string{"TIME", "ACTOR", "ADDRESS", "CATEGORY", "ACTION", "TARGET", "OUTCOME", "COUNT", "DETAIL"}
	more, err := list(c.print, "records", c.client.ListAuditRecords(ctx, req), c.Int("limit"), header, func(r *carillonv1.AuditRecord) []string {
		return []string{
			instant(r.GetTime()), orDash(r.GetActor()), orDash(r.GetAddress()), enum(r.GetCategory(), "AUDIT_CATEGORY_"), r.GetAction(),
			orDash(r.GetTarget()), r.GetOutcome(), fmt.Sprint(r.GetCount()), firstLine(r.GetDetail()),
		}
	})
	if err != nil {
		return err
	}
	return p.printTruncated(c, more)
}

// pastTimeFlag reads a pastTime flag, in which resolveRelativeTimes has already replaced a duration. It returns nil if the flag is
// not set.
func pastTimeFlag(c *call, name string) (*timestamppb.Timestamp, error) {
	if !c.IsSet(name) {
		return nil, nil
	}
	at, err := parseInstant(c.String(name))
	if err != nil {
		return nil, usage(c.Context, "--%s: %s, or a duration ago such as 24h", name, err)
	}
	return at, nil
}
