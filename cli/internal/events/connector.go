package events

import (
	"cmp"
	"context"
	"log/slog"

	"github.com/urfave/cli/v2"

	"github.com/carillon-scheduler/carillon/cli/internal/cmd"
	"github.com/carillon-scheduler/carillon/cli/internal/connection"
	"github.com/carillon-scheduler/carillon/cli/internal/exit"
	"github.com/carillon-scheduler/carillon/internal/api/access"
	"github.com/carillon-scheduler/carillon/internal/api/connector"
	"github.com/carillon-scheduler/carillon/notify"
)

// stateTenant has the jobs in which connectors keep their incidents, so that they need not write to the tenants that they watch.
const stateTenant = "carillon.connectors"

// NotifyConnector checks the flags of the notify command, with --name for --consumer, and returns a connector that does what it would.
// The connector keeps its incidents in the cluster, where any node can continue with them.
func NotifyConnector(c *cli.Context) (connector.Definition, error) {
	filter, err := eventFilter(&cmd.Call{Context: c, Tenant: c.String("tenant")})
	if err != nil {
		return connector.Definition{}, err
	}
	state := &notify.Sharing{Tenant: stateTenant, Queue: "carillon.notify." + c.String("name")}
	base := notify.Config{ // runConnector replaces ConsoleURL and Logger, which the check needs
		Consumer: c.String("name"), Filter: filter, Sharing: state, ConsoleURL: "http://localhost", Logger: slog.New(slog.DiscardHandler),
	}
	count, err := checkNotifiers(c, base)
	if err == nil && count == 0 {
		err = exit.Usagef(c, noDestination)
	}
	grant := func(role access.Role, tenant, queue string) access.Grant {
		return access.Grant{Role: role, Tenants: []string{cmp.Or(tenant, access.All)}, Queues: []string{cmp.Or(queue, access.All)}, ReadPayloads: true}
	}
	return connector.Definition{
		Grants:    []access.Grant{grant(access.Viewer, filter.Tenant, filter.Queue), grant(access.Producer, state.Tenant, state.Queue)},
		Exclusive: true,
		Run:       func(ctx context.Context, env connector.Env) error { return runConnector(ctx, c, base, env) },
	}, err
}

func runConnector(ctx context.Context, c *cli.Context, config notify.Config, env connector.Env) error {
	api, err := connection.ForConnector(env)
	if err != nil {
		return err
	}
	defer api.Close()
	config.ConsoleURL, config.Grace, config.Logger = env.ConsoleURL, env.Grace, env.Logger
	notifiers, err := NewNotifiers(c, api, connection.Settings{}, config)
	if err != nil {
		return err
	}
	env.Observe(notifiers.Err)
	return notifiers.Run(ctx)
}
