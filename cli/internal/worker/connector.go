package worker

import (
	"context"
	"fmt"
	"log/slog"
	"regexp"

	"github.com/urfave/cli/v2"

	"github.com/carillon-scheduler/carillon/cli/internal/connection"
	"github.com/carillon-scheduler/carillon/client"
	"github.com/carillon-scheduler/carillon/internal/api/access"
	"github.com/carillon-scheduler/carillon/internal/api/connector"
)

var notInWorkerName = regexp.MustCompile(`[^\w.-]`)

// RelayConnector checks the flags of the relay command without reading a file, and returns a connector that does what it would.
func RelayConnector(c *cli.Context) (connector.Definition, error) {
	base := client.WorkerConfig{Logger: slog.New(slog.DiscardHandler)}
	unsigned, err := newRelay(c, nil, base.Logger)
	if err == nil {
		err = readWorkerFlags(c, &base)
	}
	if err == nil {
		err = client.NewWorker(nil, base, unsigned.Handle).Validate()
	}
	return connector.Definition{
		Grants: []access.Grant{{Role: access.Worker, Tenants: []string{access.All}, Queues: base.Queues}},
		Run:    func(ctx context.Context, env connector.Env) error { return runConnector(ctx, c, base, env) },
	}, err
}

func runConnector(ctx context.Context, c *cli.Context, config client.WorkerConfig, env connector.Env) error {
	r, err := NewRelay(c, env.Logger)
	if err != nil {
		return err
	}
	defer r.Close()
	api, err := connection.ForConnector(env)
	if err != nil {
		return err
	}
	defer api.Close()
	config.Name = fmt.Sprintf("%s@%.64s", config.Name, notInWorkerName.ReplaceAllString(env.Node, "-"))
	config.Logger, config.Gate, config.Grace, config.Metrics = env.Logger, r.Gate, env.Grace, client.NewMetrics()
	env.Observe(r.Err, append(r.Collectors(), config.Metrics)...)
	return client.NewWorker(api, config, r.Handle).Run(ctx)
}
