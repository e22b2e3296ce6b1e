package dispatch

import (
	"github.com/carillon-scheduler/carillon/node/dispatch/internal/fair"
	"github.com/carillon-scheduler/carillon/node/dispatch/internal/ready"
	"github.com/carillon-scheduler/carillon/node/dispatch/internal/shares"
)

type (
	// Party identifies a tenant or, if Key is set, one of the tenant's fairness keys in a queue.
	Party = ready.Party
	// Want is the demand of one shard led here for one limit.
	Want = shares.Want
	// Asking is one permit exchange. See [shares.Asking].
	Asking = shares.Asking
)

// DefaultShares gives each priority about one and a half times the share of the one below.
func DefaultShares() fair.Shares { return fair.DefaultShares() }

// NewAsking starts an exchange for the result of Dispatcher.Wants. shards lists all shards of the cluster in order.
// shardOf maps a job to its shard, and is also applied to a limit's kind and name to find its coordinator.
func NewAsking(wants []Want, shards []uint32, shardOf func(tenant, jobID string) uint32) *Asking {
	return shares.NewAsking(wants, shards, shardOf)
}
