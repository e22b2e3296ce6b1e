package outbox

import (
	"errors"
	"net"
	"time"

	"github.com/urfave/cli/v2"

	"github.com/carillon-scheduler/carillon/cli/internal/cmd"
	"github.com/carillon-scheduler/carillon/cli/internal/connection"
	"github.com/carillon-scheduler/carillon/cli/internal/exit"
	"github.com/carillon-scheduler/carillon/cli/internal/flags"
	"github.com/carillon-scheduler/carillon/cli/internal/worker"
	"github.com/carillon-scheduler/carillon/client"
	"github.com/carillon-scheduler/carillon/client/sqljobs"
)

func runCommand(dial connection.Dialer) *cmd.Command {
	return &cmd.Command{
		Name: "run", Usage: "Create a job for each committed row, until stopped",
		Description: "Deletes each row once the server has accepted its job. A row that is malformed, forbidden or in conflict with an\n" +
			"existing job is parked with the reason. Several relays may run at once. The credentials must allow creating\n" +
			"jobs in every tenant and queue that the rows name.",
		Examples: `# Relay committed rows, and serve metrics.
			carillon outbox run --database-url-file db.url --metrics-listen 127.0.0.1:9464`,
		Flags: append([]flags.Flag{
			urlFileFlag,
			flags.Duration("poll-interval", "`DURATION` between queries while the outbox is idle").Default(sqljobs.DefaultPollInterval),
			flags.Duration("claim-timeout", "`DURATION` after which another relay takes over the rows of one that has died").
				Default(sqljobs.DefaultClaimTimeout),
			flags.String("metrics-listen", "Serve Prometheus metrics at /metrics on this `ADDRESS` (host:port)").DefaultText("disabled").AllowEmpty(),
			flags.LogLevel, flags.LogFormat,
		}, connection.Flags(flags.ConnectionHeading)...),
		UntilStopped: true, Action: cmd.Plain(func(c *cli.Context) error { return run(c, dial) }),
	}
}

func relayConfig(c *cli.Context) (sqljobs.RelayConfig, error) {
	config := sqljobs.RelayConfig{PollInterval: c.Duration("poll-interval"), ClaimTimeout: c.Duration("claim-timeout")}
	switch {
	case config.PollInterval <= 0:
		return config, exit.Usagef(c, "--poll-interval must be positive, is %s", config.PollInterval)
	case config.ClaimTimeout < time.Second:
		return config, exit.Usagef(c, "--claim-timeout must be at least 1s, is %s", config.ClaimTimeout)
	}
	return config, nil
}

func run(c *cli.Context, dial connection.Dialer) error {
	config, err := relayConfig(c)
	if err != nil {
		return err
	}
	if config.Logger, err = flags.NewLogger(c); err != nil {
		return err
	}
	server, err := connection.Resolve(c)
	if err != nil {
		return err
	}
	db, jobs, err := openDatabase(c)
	if err != nil {
		return err
	}
	defer db.Close()
	api, err := dial.NewClient(c, server, client.WithLogger(config.Logger))
	if err != nil {
		return err
	}
	relay := jobs.NewRelay(db, api, config)
	err = worker.WithMetrics(c.String("metrics-listen"), relay.Collectors(), func() error { return withoutServerAdvice(relay.Run(c.Context)) })
	return errors.Join(err, api.Close())
}

// withoutServerAdvice hides the type of a failure to connect to the database, for which package exit would advise starting Carillon.
func withoutServerAdvice(err error) error {
	_, isFromAPI := errors.AsType[*client.Error](err)
	if _, isNetwork := errors.AsType[*net.OpError](err); isNetwork && !isFromAPI {
		return errors.New(err.Error())
	}
	return err
}
