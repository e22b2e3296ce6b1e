package cli

import (
	"context"
	"strings"

	"github.com/urfave/cli/v2"

	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

func (p *program) bindingsCommand() *cli.Command {
	return &cli.Command{
		Name: "bindings", Usage: "Give grants to client certificates and OIDC claims",
		Description: "A caller with a client certificate or a JWT has the grants of all bindings that match it.",
		Subcommands: []*cli.Command{
			p.clientCommand(cli.Command{
				Name: "put", Usage: "Create or replace a binding", ArgsUsage: "NAME",
				Flags: append([]cli.Flag{
					&cli.StringFlag{Name: "certificate", Usage: "Match client certificates with this URI or DNS `NAME`"},
					&cli.StringFlag{Name: "claim", Usage: "Match JWTs by this `CLAIM`, such as sub, groups or realm_access.roles"},
					&cli.StringFlag{Name: "value", Usage: "`VALUE` that the claim must have or, if it is a list, contain"},
					&cli.StringFlag{Name: "match", Value: "exact", Usage: "`HOW` to compare the claim with the value: exact, word (as for scope) or prefix"},
					&cli.StringFlag{Name: "issuer", Usage: "Match JWTs from the server's --oidc-extra-issuer with this `NAME` (default: its --oidc-issuer)"},
				}, grantFlags()...),
			}, putBinding),
			p.clientCommand(cli.Command{Name: "list", Usage: "List bindings", Flags: []cli.Flag{limitFlag()}}, p.listBindings),
			p.clientCommand(cli.Command{Name: "delete", Usage: "Delete a binding", ArgsUsage: "NAME"}, deleteBinding),
		},
	}
}

func putBinding(ctx context.Context, c *call) (err error) {
	if c.IsSet("certificate") == c.IsSet("claim") || c.IsSet("claim") != c.IsSet("value") {
		return usage(c.Context, "give either --certificate, or both --claim and --value")
	}
	b := &carillonv1.Binding{Certificate: c.String("certificate"), Claim: c.String("claim"), Value: c.String("value")}
	switch match := carillonv1.ClaimMatch(carillonv1.ClaimMatch_value["CLAIM_MATCH_"+strings.ToUpper(c.String("match"))]); {
	case match == carillonv1.ClaimMatch_CLAIM_MATCH_UNSPECIFIED:
		return usage(c.Context, "--match must be exact, word or prefix")
	case c.IsSet("certificate") && (c.IsSet("match") || c.IsSet("issuer")):
		return usage(c.Context, "--match and --issuer apply only to --claim")
	case c.IsSet("issuer") && c.String("issuer") == "":
		return usage(c.Context, "--issuer is empty; omit it to select the server's --oidc-issuer")
	case match != carillonv1.ClaimMatch_CLAIM_MATCH_EXACT || c.IsSet("issuer"):
		b = &carillonv1.Binding{Jwt: &carillonv1.JwtCondition{Issuer: c.String("issuer"), Claim: b.Claim, Value: b.Value, Match: match}}
	}
	if b.Grants, err = readGrants(c.Context); err != nil {
		return err
	}
	if b, err = c.client.PutBinding(ctx, &carillonv1.PutBindingRequest{Name: c.Args().First(), Binding: b}); err != nil {
		return err
	}
	return c.print.message(b, func() [][]string {
		return append([][]string{{"name", b.GetName()}, {"matches", bindingMatch(b)}}, grantRows(b.GetGrants())...)
	})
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

func (p *program) listBindings(ctx context.Context, c *call) error {
	bindings := c.client.ListBindings(ctx, &carillonv1.ListBindingsRequest{PageSize: pageSize(c.Int("limit"))})
	header := []string{"NAME", "MATCHES", "UPDATED", "UPDATED BY", "GRANTS"}
	more, err := list(c.print, "bindings", bindings, c.Int("limit"), header, func(b *carillonv1.Binding) []string {
		return []string{b.GetName(), bindingMatch(b), instant(b.GetUpdateTime()), b.GetUpdatedBy(), grantsText(b.GetGrants())}
	})
	if err != nil {
		return err
	}
	return p.printTruncated(c, more)
}

func deleteBinding(ctx context.Context, c *call) error {
	name := c.Args().First()
	if err := c.client.DeleteBinding(ctx, &carillonv1.DeleteBindingRequest{Name: name}); err != nil {
		return err
	}
	return c.print.message(&carillonv1.DeleteBindingResponse{}, func() [][]string { return [][]string{{"deleted binding " + name}} })
}
