package cli

import (
	"context"
	"strings"

	"github.com/urfave/cli/v2"

	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

var accessExamples = map[string]string{
	"carillon tokens": `# Create a token for the workers of the queue mail.
		carillon tokens create mail-workers --role worker --queue mail > mail-workers.token`,
	"carillon tokens create": `# Let a service create the jobs of the tenant acme in that tenant's queues, for 30 days.
		carillon tokens create acme-api --role producer --tenant acme --queue 'acme.*' --ttl 30d > acme-api.token
		# Give one token two grants.
		carillon tokens create mailer --grant role=worker,queue=mail --grant role=producer,tenant=acme,queue=mail`,
	"carillon tokens list": `# See which tokens exist and when they expire.
		carillon tokens list`,
	"carillon tokens revoke": `# Make every node reject the token acme-api.
		carillon tokens revoke acme-api`,
	"carillon bindings": `# See which certificates and claims have grants.
		carillon bindings list`,
	"carillon bindings put": `# Let the holder of a client certificate work on the queue mail.
		carillon bindings put mailer --certificate spiffe://example.com/mailer --role worker --queue mail
		# Make the members of an identity provider's group operators.
		carillon bindings put sre --claim groups --value sre --role operator --tenant '*' --queue '*'`,
	"carillon bindings list": `# List the bindings as JSON.
		carillon bindings list -o json`,
	"carillon bindings delete": `# Remove the grants of the binding sre.
		carillon bindings delete sre`,
	"carillon auth": `# Check which identity your credentials have.
		carillon auth whoami`,
	"carillon auth whoami": `# Show your identity and grants.
		carillon auth whoami`,
	"carillon auth mode": `# Show the mode.
		carillon auth mode
		# Find the callers that lack credentials, and then deny them.
		carillon auth mode report
		carillon auth mode enforce`,
}

func (p *program) accessCommands() []*cli.Command {
	return []*cli.Command{p.authCommand(), p.tokensCommand(), p.bindingsCommand()}
}

func (p *program) authCommand() *cli.Command {
	return &cli.Command{
		Name: "auth", Usage: "Show your identity, and show or change the authentication mode",
		Subcommands: []*cli.Command{
			p.clientCommand(cli.Command{Name: "whoami", Usage: "Show the identity and grants of your credentials"}, showIdentity),
			p.clientCommand(cli.Command{
				Name: "mode", Usage: "Show the authentication mode, or set it to off, report or enforce", ArgsUsage: "[MODE]",
				Description: "off serves every call. report also serves every call, and reports those that enforce would deny in the metrics " +
					"and the audit log. Selecting enforce needs an admin's credentials.",
			}, authMode),
		},
	}
}

func showIdentity(ctx context.Context, c *call) error {
	res, err := c.client.WhoAmI(ctx)
	if err != nil {
		return err
	}
	return c.print.message(res, func() [][]string {
		return append([][]string{{"identity", res.GetIdentity()}, {"mode", enum(res.GetMode(), "AUTH_MODE_")}}, grantRows(res.GetGrants())...)
	})
}

func authMode(ctx context.Context, c *call) error {
	res := &carillonv1.SetAuthModeResponse{}
	if c.NArg() == 0 {
		who, err := c.client.WhoAmI(ctx)
		if err != nil {
			return err
		}
		res.Mode = who.GetMode()
	} else {
		typed := c.Args().First()
		mode := carillonv1.AuthMode(carillonv1.AuthMode_value["AUTH_MODE_"+strings.ToUpper(typed)])
		if mode == carillonv1.AuthMode_AUTH_MODE_UNSPECIFIED {
			return usage(c.Context, "MODE must be off, report or enforce, is %q", typed)
		}
		var err error
		if res, err = c.client.SetAuthMode(ctx, &carillonv1.SetAuthModeRequest{Mode: mode}); err != nil {
			return err
		}
	}
	return c.print.message(res, func() [][]string { return [][]string{{enum(res.GetMode(), "AUTH_MODE_")}} })
}
