package access

import (
	"context"
	"strings"

	"github.com/carillon-scheduler/carillon/cli/internal/cell"
	"github.com/carillon-scheduler/carillon/cli/internal/cmd"
	"github.com/carillon-scheduler/carillon/cli/internal/flags"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// BindingsCommand declares the bindings command.
func BindingsCommand() *cmd.Command {
	return &cmd.Command{
		Name: "bindings", Usage: "Give grants to client certificates and OIDC claims",
		Description: "A caller with a client certificate or a JWT has the grants of all bindings that match it.",
		Examples: `# See which certificates and claims have grants.
			carillon bindings list`,
		Subcommands: []*cmd.Command{
			{
				Name: "put", Usage: "Create or replace a binding", ArgsUsage: "NAME",
				Examples: `# Let the holder of a client certificate work on the queue mail.
					carillon bindings put mailer --certificate spiffe://example.com/mailer --role worker --queue mail
					# Make the members of an identity provider's group operators.
					carillon bindings put sre --claim groups --value sre --role operator --tenant '*' --queue '*'`,
				Flags: append([]flags.Flag{
					flags.String("certificate", "Match client certificates with this URI or DNS `NAME`"),
					flags.String("claim", "Match JWTs by this `CLAIM`, such as sub, groups or realm_access.roles"),
					flags.String("value", "`VALUE` that the claim must have or, if it is a list, contain"),
					flags.String("match", "`HOW` to compare the claim with the value: exact, word (as for scope) or prefix").Default("exact"),
					flags.String("issuer", "Match JWTs from the server's --oidc-extra-issuer with this `NAME` (default: its --oidc-issuer)"),
				}, grantFlags...),
				Action: cmd.Remote(putBinding),
			},
			{
				Name: "list", Usage: "List bindings",
				Examples: `# List the bindings as JSON.
					carillon bindings list -o json`,
				Flags:  []flags.Flag{flags.Limit},
				Action: cmd.Remote(listBindings),
			},
			{
				Name: "delete", Usage: "Delete a binding", ArgsUsage: "NAME",
				Examples: `# Remove the grants of the binding sre.
					carillon bindings delete sre`,
				Action: cmd.Remote(deleteBinding),
			},
		},
	}
}

func putBinding(ctx context.Context, c *cmd.Call) (err error) {
	if c.IsSet("certificate") == c.IsSet("claim") || c.IsSet("claim") != c.IsSet("value") {
		return c.Usagef("give either --certificate, or both --claim and --value")
	}
	b := &carillonv1.Binding{Certificate: c.String("certificate"), Claim: c.String("claim"), Value: c.String("value")}
	switch match := carillonv1.ClaimMatch(carillonv1.ClaimMatch_value["CLAIM_MATCH_"+strings.ToUpper(c.String("match"))]); {
	case match == carillonv1.ClaimMatch_CLAIM_MATCH_UNSPECIFIED:
		return c.Usagef("--match must be exact, word or prefix")
	case c.IsSet("certificate") && (c.IsSet("match") || c.IsSet("issuer")):
		return c.Usagef("--match and --issuer apply only to --claim")
	case match != carillonv1.ClaimMatch_CLAIM_MATCH_EXACT || c.IsSet("issuer"):
		b = &carillonv1.Binding{Jwt: &carillonv1.JwtCondition{Issuer: c.String("issuer"), Claim: b.Claim, Value: b.Value, Match: match}}
	}
	if b.Grants, err = readGrants(c.Context); err != nil {
		return err
	}
	if b, err = c.Client.PutBinding(ctx, &carillonv1.PutBindingRequest{Name: c.Args().First(), Binding: b}); err != nil {
		return err
	}
	return c.Print.Message(b, append([][]string{{"name", b.GetName()}, {"matches", bindingMatch(b)}}, grantRows(b.GetGrants())...))
}

func bindingMatch(b *carillonv1.Binding) string {
	if b.GetCertificate() != "" {
		return "certificate " + b.GetCertificate()
	}
	jwt := b.GetJwt()
	if jwt == nil {
		return "claim " + b.GetClaim() + "=" + b.GetValue()
	}
	comparison := "="
	switch jwt.Match {
	case carillonv1.ClaimMatch_CLAIM_MATCH_WORD:
		comparison = " has the word "
	case carillonv1.ClaimMatch_CLAIM_MATCH_PREFIX:
		comparison = " starts with "
	}
	text := "claim " + jwt.Claim + comparison + jwt.Value
	if jwt.Issuer != "" {
		text += " from issuer " + jwt.Issuer
	}
	return text
}

func listBindings(ctx context.Context, c *cmd.Call) error {
	bindings := c.Client.ListBindings(ctx, &carillonv1.ListBindingsRequest{PageSize: c.PageSize()})
	header := []string{"NAME", "MATCHES", "UPDATED", "UPDATED BY", "GRANTS"}
	return cmd.List(c, "bindings", bindings, header, func(b *carillonv1.Binding) []string {
		return []string{b.GetName(), bindingMatch(b), cell.Time(b.GetUpdateTime()), b.GetUpdatedBy(), GrantsText(b.GetGrants())}
	})
}

func deleteBinding(ctx context.Context, c *cmd.Call) error {
	name := c.Args().First()
	if err := c.Client.DeleteBinding(ctx, &carillonv1.DeleteBindingRequest{Name: name}); err != nil {
		return err
	}
	return c.Print.Message(&carillonv1.DeleteBindingResponse{}, [][]string{{"deleted binding " + name}})
}
