package cli

import (
	"github.com/urfave/cli/v2"

	"github.com/carillon-scheduler/carillon/cli/internal/otlp"
	"github.com/carillon-scheduler/carillon/node"
)

// runWithTraces runs a node, and exports its traces if the environment asks for that. The last spans are sent after the node has stopped.
func runWithTraces(c *cli.Context, config node.Config) error {
	provider, stop, err := otlp.Start(c.Context, otlp.Server{Node: config.Name, Version: node.Version}, config.Logger)
	if err != nil {
		return usage(c, "%s", err)
	}
	defer stop()
	config.TracerProvider = provider
	return node.Run(c.Context, config)
}
