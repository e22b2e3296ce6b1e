package cli

import (
	"context"

	"github.com/urfave/cli/v2"

	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

func (p *program) tokensCommand() *cli.Command {
	return &cli.Command{
		Name: "tokens", Usage: "Create, list and revoke API tokens",
		Subcommands: []*cli.Command{
			p.clientCommand(cli.Command{
				Name: "create", Usage: "Create an API token and print its secret", ArgsUsage: "NAME",
				Description: "The secret is the only text on standard output, and cannot be shown again.",
				Flags: append(grantFlags(),
					&cli.StringFlag{Name: "ttl", Usage: "The token expires after this `DURATION`", DefaultText: "90d"},
					&cli.BoolFlag{Name: "never-expires", Usage: "Create a token that works until it is revoked"}),
			}, p.createToken),
			p.clientCommand(cli.Command{Name: "list", Usage: "List API tokens, including expired ones", Flags: []cli.Flag{limitFlag()}}, p.listTokens),
			p.clientCommand(cli.Command{Name: "revoke", Usage: "Delete an API token, so that every node rejects it", ArgsUsage: "NAME"}, revokeToken),
		},
	}
}

func (p *program) createToken(ctx context.Context, c *call) (err error) {
	req := &carillonv1.CreateTokenRequest{Name: c.Args().First(), NeverExpires: c.Bool("never-expires")}
	if req.Grants, err = readGrants(c.Context); err != nil {
		return err
	}
	if req.Ttl, err = durationFlag(c.Context, "ttl"); err != nil {
		return err
	}
	if req.Ttl != nil && req.NeverExpires {
		return usage(c.Context, "--ttl and --never-expires cannot be combined")
	}
	res, err := c.client.CreateToken(ctx, req)
	if err != nil {
		return err
	}
	if err := c.print.message(res, func() [][]string { return [][]string{{res.GetSecret()}} }); err != nil || c.print.json {
		return err
	}
	return printLine(p.stderr, "Created token %s (expires: %s). Its secret cannot be shown again.", req.Name, tokenExpiry(res.GetToken()))
}

func tokenExpiry(t *carillonv1.Token) string {
	switch {
	case t.GetExpireTime() == nil:
		return "never"
	case t.GetExpired():
		return instant(t.GetExpireTime()) + " (expired)"
	}
	return instant(t.GetExpireTime())
}

func (p *program) listTokens(ctx context.Context, c *call) error {
	tokens := c.client.ListTokens(ctx, &carillonv1.ListTokensRequest{PageSize: pageSize(c.Int("limit"))})
	header := []string{"NAME", "EXPIRES", "CREATED", "CREATED BY", "GRANTS"}
	more, err := list(c.print, "tokens", tokens, c.Int("limit"), header, func(t *carillonv1.Token) []string {
		return []string{t.GetName(), tokenExpiry(t), instant(t.GetCreateTime()), t.GetCreatedBy(), grantsText(t.GetGrants())}
	})
	if err != nil {
		return err
	}
	return p.printTruncated(c, more)
}

func revokeToken(ctx context.Context, c *call) error {
	name := c.Args().First()
	if err := c.client.RevokeToken(ctx, &carillonv1.RevokeTokenRequest{Name: name}); err != nil {
		return err
	}
	return c.print.message(&carillonv1.RevokeTokenResponse{}, func() [][]string { return [][]string{{"revoked token " + name}} })
}
