package access

import (
	"context"

	"github.com/carillon-scheduler/carillon/cli/internal/cell"
	"github.com/carillon-scheduler/carillon/cli/internal/cmd"
	"github.com/carillon-scheduler/carillon/cli/internal/flags"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// TokensCommand declares the tokens command.
func TokensCommand() *cmd.Command {
	return &cmd.Command{
		Name: "tokens", Usage: "Create, list and revoke API tokens",
		Examples: `# Create a token for the workers of the queue mail.
			carillon tokens create mail-workers --role worker --queue mail > mail-workers.token`,
		Subcommands: []*cmd.Command{
			{
				Name: "create", Usage: "Create an API token and print its secret", ArgsUsage: "NAME",
				Description: "The secret is the only text on standard output, and cannot be shown again. Before you redirect it to a\n" +
					"new file, run 'umask 077' so that other users cannot read it.",
				Examples: `# Let a service create the jobs of the tenant acme in that tenant's queues, for 30 days.
					carillon tokens create acme-api --role producer --tenant acme --queue 'acme.*' --ttl 30d > acme-api.token
					# Give one token two grants.
					carillon tokens create mailer --grant role=worker,queue=mail --grant role=producer,tenant=acme,queue=mail`,
				Flags: append(grantFlags,
					flags.String("ttl", "The token expires after this `DURATION`").DefaultText("90d"),
					flags.Bool("never-expires", "Create a token that works until it is revoked")),
				Action: cmd.Remote(createToken),
			},
			{
				Name: "list", Usage: "List API tokens, including expired ones",
				Examples: `# See which tokens exist and when they expire.
					carillon tokens list`,
				Flags:  []flags.Flag{flags.Limit},
				Action: cmd.Remote(listTokens),
			},
			{
				Name: "revoke", Usage: "Delete an API token, so that every node rejects it", ArgsUsage: "NAME",
				Examples: `# Make every node reject the token acme-api.
					carillon tokens revoke acme-api`,
				Action: cmd.Remote(revokeToken),
			},
		},
	}
}

func createToken(ctx context.Context, c *cmd.Call) (err error) {
	req := &carillonv1.CreateTokenRequest{Name: c.Args().First(), NeverExpires: c.Bool("never-expires")}
	if req.Grants, err = readGrants(c.Context); err != nil {
		return err
	}
	if req.Ttl, err = flags.ReadDuration(c.Context, "ttl"); err != nil {
		return err
	}
	if req.Ttl != nil && req.NeverExpires {
		return c.Usagef("--ttl and --never-expires cannot be combined")
	}
	res, err := c.Client.CreateToken(ctx, req)
	if err != nil {
		return err
	}
	if err := c.Print.Message(res, [][]string{{res.GetSecret()}}); err != nil || c.Print.JSON {
		return err
	}
	return c.Print.Notef("Created token %s (expires: %s). Its secret cannot be shown again.", req.Name, tokenExpiry(res.GetToken()))
}

func tokenExpiry(t *carillonv1.Token) string {
	switch {
	case t.GetExpireTime() == nil:
		return "never"
	case t.GetExpired():
		return cell.Time(t.GetExpireTime()) + " (expired)"
	}
	return cell.Time(t.GetExpireTime())
}

func listTokens(ctx context.Context, c *cmd.Call) error {
	tokens := c.Client.ListTokens(ctx, &carillonv1.ListTokensRequest{PageSize: c.PageSize()})
	header := []string{"NAME", "EXPIRES", "CREATED", "CREATED BY", "GRANTS"}
	return cmd.List(c, "tokens", tokens, header, func(t *carillonv1.Token) []string {
		return []string{t.GetName(), tokenExpiry(t), cell.Time(t.GetCreateTime()), t.GetCreatedBy(), GrantsText(t.GetGrants())}
	})
}

func revokeToken(ctx context.Context, c *cmd.Call) error {
	name := c.Args().First()
	if err := c.Client.RevokeToken(ctx, &carillonv1.RevokeTokenRequest{Name: name}); err != nil {
		return err
	}
	return c.Print.Message(&carillonv1.RevokeTokenResponse{}, [][]string{{"revoked token " + name}})
}
