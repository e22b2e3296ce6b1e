package access

import (
	"errors"
	"fmt"
	"strings"

	"github.com/urfave/cli/v2"

	"github.com/carillon-scheduler/carillon/cli/internal/exit"
	"github.com/carillon-scheduler/carillon/cli/internal/flags"
	"github.com/carillon-scheduler/carillon/internal/text/statename"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

const roleChoices = "viewer, producer, worker, operator or admin"

// grantFlags are the flags that describe grants. This --tenant replaces the common one, because a grant must never come from the
// environment, a context or a default.
var grantFlags = []flags.Flag{
	flags.String("role", "`ROLE` to grant: "+roleChoices),
	flags.Strings("tenant", "`TENANT` that the role covers: a name, a prefix such as 'acme-*', or '*'; repeatable"),
	flags.Strings("queue", "`QUEUE` that the role covers: a name, a prefix such as 'acme.*', or '*'; repeatable"),
	flags.Bool("read-payloads", "Also allow reading payloads, headers, progress, results and error text"),
	flags.Strings("grant", "A further `GRANT` in the form role=ROLE,tenant=TENANT,queue=QUEUE[,read-payloads]; "+
		"repeat the flag for several grants, and tenant= or queue= for several names"),
}

// readGrants returns the grant of --role and its companions, followed by those of --grant.
func readGrants(c *cli.Context) (grants []*carillonv1.Grant, err error) {
	if c.IsSet("role") || c.IsSet("tenant") || c.IsSet("queue") || c.IsSet("read-payloads") || !c.IsSet("grant") {
		g := &carillonv1.Grant{
			Role: roleOf(c.String("role")), Tenants: c.StringSlice("tenant"), Queues: c.StringSlice("queue"), ReadPayloads: c.Bool("read-payloads"),
		}
		if err := checkGrant(g); err != nil {
			return nil, exit.Usagef(c, "--%s", err)
		}
		grants = append(grants, g)
	}
	for _, text := range c.StringSlice("grant") {
		g, err := parseGrant(text)
		if err != nil {
			return nil, exit.Usagef(c, "--grant %.200q: %s", text, err)
		}
		grants = append(grants, g)
	}
	return grants, nil
}

func roleOf(name string) carillonv1.Role {
	return carillonv1.Role(carillonv1.Role_value["ROLE_"+strings.ToUpper(name)])
}

// checkGrant reports a missing part of a grant. The error starts with the name of that part. The server checks everything else.
func checkGrant(g *carillonv1.Grant) error {
	switch {
	case g.Role == carillonv1.Role_ROLE_UNSPECIFIED:
		return errors.New("role must be " + roleChoices)
	case g.Role == carillonv1.Role_ROLE_ADMIN:
	case len(g.Tenants) == 0 && g.Role != carillonv1.Role_ROLE_WORKER:
		return errors.New("tenant is required for this role; '*' grants all tenants")
	case len(g.Queues) == 0:
		return errors.New("queue is required for this role; '*' grants all queues")
	}
	return nil
}

// parseGrant is the inverse of grantText.
func parseGrant(text string) (*carillonv1.Grant, error) {
	g, roles := &carillonv1.Grant{}, 0
	for part := range strings.SplitSeq(text, ",") {
		switch key, value, hasValue := strings.Cut(strings.TrimSpace(part), "="); {
		case key == "role":
			g.Role = roleOf(value)
			roles++
		case key == "tenant" && value != "":
			g.Tenants = append(g.Tenants, value)
		case key == "queue" && value != "":
			g.Queues = append(g.Queues, value)
		case key == "read-payloads" && !hasValue:
			g.ReadPayloads = true
		default:
			return nil, fmt.Errorf("%.200q is not role=ROLE, tenant=TENANT, queue=QUEUE or read-payloads", part)
		}
	}
	if roles > 1 {
		return nil, errors.New("a grant has one role; repeat --grant for another")
	}
	return g, checkGrant(g)
}

// grantText formats a grant as a value of --grant.
func grantText(g *carillonv1.Grant) string {
	parts := []string{"role=" + statename.Of(g.GetRole())}
	for _, tenant := range g.GetTenants() {
		parts = append(parts, "tenant="+tenant)
	}
	for _, queue := range g.GetQueues() {
		parts = append(parts, "queue="+queue)
	}
	if g.GetReadPayloads() {
		parts = append(parts, "read-payloads")
	}
	return strings.Join(parts, ",")
}

// GrantsText formats grants for one cell of a table.
func GrantsText(grants []*carillonv1.Grant) string {
	var texts []string
	for _, g := range grants {
		texts = append(texts, grantText(g))
	}
	return strings.Join(texts, " ")
}

// grantRows formats grants as rows of a table with two columns.
func grantRows(grants []*carillonv1.Grant) (rows [][]string) {
	if len(grants) == 0 {
		return [][]string{{"grant", "-"}}
	}
	for _, g := range grants {
		rows = append(rows, []string{"grant", grantText(g)})
	}
	return rows
}
