// Package access implements the auth, tokens, bindings, certs and audit commands. Package cli mounts it. It starts no goroutines.
package access

import (
	"context"
	"strings"

	"github.com/carillon-scheduler/carillon/cli/internal/cmd"
	"github.com/carillon-scheduler/carillon/internal/text/statename"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// AuthCommand declares the auth command.
func AuthCommand() *cmd.Command {
	return &cmd.Command{
		Name: "auth", Usage: "Show your identity, and show or change the authentication mode",
		Examples: `# Check which identity your credentials have.
			carillon auth whoami`,
		Subcommands: []*cmd.Command{
			{
				Name: "whoami", Usage: "Show the identity and grants of your credentials",
				Examples: `# Show your identity and grants.
					carillon auth whoami`,
				Action: cmd.Remote(showIdentity),
			},
			{
				Name: "mode", Usage: "Show the authentication mode, or set it to off, report or enforce", ArgsUsage: "[MODE]",
				Description: "off serves every call. report also serves every call, and reports those that enforce would deny in the metrics " +
					"and the audit log. Selecting enforce needs an admin's credentials.",
				Examples: `# Show the mode.
					carillon auth mode
					# Find the callers that lack credentials, and then deny them.
					carillon auth mode report
					carillon auth mode enforce`,
				Action: cmd.Remote(authMode),
			},
		},
	}
}

func showIdentity(ctx context.Context, c *cmd.Call) error {
	res, err := c.Client.WhoAmI(ctx)
	if err != nil {
		return err
	}
	return c.Print.Message(res, append([][]string{{"identity", res.GetIdentity()}, {"mode", statename.Of(res.GetMode())}}, grantRows(res.GetGrants())...))
}

func authMode(ctx context.Context, c *cmd.Call) error {
	res := &carillonv1.SetAuthModeResponse{}
	if c.NArg() == 0 {
		who, err := c.Client.WhoAmI(ctx)
		if err != nil {
			return err
		}
		res.Mode = who.GetMode()
	} else {
		typed := c.Args().First()
		mode := carillonv1.AuthMode(carillonv1.AuthMode_value["AUTH_MODE_"+strings.ToUpper(typed)])
		if mode == carillonv1.AuthMode_AUTH_MODE_UNSPECIFIED {
			return c.Usagef("MODE must be off, report or enforce, is %q", typed)
		}
		var err error
		if res, err = c.Client.SetAuthMode(ctx, &carillonv1.SetAuthModeRequest{Mode: mode}); err != nil {
			return err
		}
	}
	return c.Print.Message(res, [][]string{{statename.Of(res.GetMode())}})
}
