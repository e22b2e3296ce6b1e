package outbox

import (
	"context"

	"github.com/urfave/cli/v2"

	"github.com/carillon-scheduler/carillon/cli/internal/connection"
	"github.com/carillon-scheduler/carillon/cli/internal/exit"
	"github.com/carillon-scheduler/carillon/cli/internal/flags"
	"github.com/carillon-scheduler/carillon/client/sqljobs"
	"github.com/carillon-scheduler/carillon/internal/api/access"
	"github.com/carillon-scheduler/carillon/internal/api/connector"
)

// ConnectorFlags returns the flags of outbox run, and two that take the place of its token's grant.
func ConnectorFlags() []flags.Flag {
	return append(runCommand(nil).Flags,
		flags.Strings("tenant", "Allow only rows whose tenant matches this `PATTERN`"),
		flags.Strings("queue", "Allow only rows whose queue matches this `PATTERN`"))
}

// Connector checks ConnectorFlags without reading a file, and returns a connector that does what outbox run would.
func Connector(c *cli.Context) (connector.Definition, error) {
	if !c.IsSet(urlFileFlag.Name) {
		return connector.Definition{}, exit.Usagef(c, "--database-url-file is missing")
	}
	patterns := func(flag string) []string {
		if c.IsSet(flag) {
			return c.StringSlice(flag)
		}
		return []string{access.All}
	}
	config, err := relayConfig(c)
	return connector.Definition{
		Grants: []access.Grant{{Role: access.Producer, Tenants: patterns("tenant"), Queues: patterns("queue")}},
		Run:    func(ctx context.Context, env connector.Env) error { return runConnector(ctx, c, config, env) },
	}, err
}

func runConnector(ctx context.Context, c *cli.Context, config sqljobs.RelayConfig, env connector.Env) error {
	db, jobs, err := openDatabase(c)
	if err != nil {
		return err
	}
	defer db.Close()
	api, err := connection.ForConnector(env)
	if err != nil {
		return err
	}
	defer api.Close()
	config.Logger = env.Logger
	relay := jobs.NewRelay(db, api, config)
	env.Observe(relay.Err, relay.Collectors()...)
	return relay.Run(ctx)
}
