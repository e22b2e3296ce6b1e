// Package connector defines the API clients that run inside `carillon serve`: webhook relays, notifiers and outbox relays. The command
// line defines them and node/internal/connectors runs them, so the server does not import the SDK. A Definition is immutable.
package connector

import (
	"context"
	"log/slog"
	"time"

	"connectrpc.com/connect/v2"
	"github.com/prometheus/client_golang/prometheus"

	"github.com/carillon-scheduler/carillon/internal/api/access"
)

// Definition describes one connector.
type Definition struct {
	// Kind and Name identify it in the cluster.
	Kind, Name string
	// Grants are all that its calls may do.
	Grants []access.Grant
	// Files must be readable for it to start. They are also checked while it waits, so that a takeover finds them.
	Files []string
	// Exclusive lets it wait while it runs well on another node. That only saves work: it must be correct on several nodes at once.
	Exclusive bool
	// Run works until ctx ends, and then drains. After an error, which must not contain a secret, it is called again.
	Run func(ctx context.Context, env Env) error
}

// ID returns "KIND/NAME".
func (d Definition) ID() string { return d.Kind + "/" + d.Name }

// Env is what a node provides to one call of Definition.Run.
type Env struct {
	// API reaches the node's API in process, with the connector's identity.
	API connect.Transport
	// Node and ConsoleURL are the node's name and the address of its console.
	Node, ConsoleURL string
	// Grace is how long a delivery may continue after the context has ended.
	Grace  time.Duration
	Logger *slog.Logger
	// Observe publishes the connector's health and metrics until Run returns. problem returns why it cannot deliver now, without
	// secrets. It is called from another goroutine, and must not block.
	Observe func(problem func() error, metrics ...prometheus.Collector)
}
