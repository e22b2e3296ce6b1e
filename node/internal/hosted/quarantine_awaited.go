package hosted

import (
	"context"
	"strings"
	"sync/atomic"
	"time"

	"github.com/carillon-scheduler/carillon/control"
	"github.com/carillon-scheduler/carillon/node/internal/alarm"
	"github.com/carillon-scheduler/carillon/node/internal/loop"
)

// awaitedEvery is how often the awaited nodes are read while there are any.
const awaitedEvery = 500 * time.Millisecond

// QuarantineAwaited reports the nodes of a restore plan or a failover that have not registered their shards. It is safe for concurrent use.
type QuarantineAwaited struct {
	Records control.RecordPlane
	Alarms  *alarm.Board

	// complete is set once no node is awaited, which is permanent.
	complete atomic.Bool
}

// Problem returns a sentence that names the awaited nodes, or "" if there are none or the control plane is unavailable. Their
// shards cannot be read or released in either case.
func (a *QuarantineAwaited) Problem(ctx context.Context) string {
	if a.complete.Load() {
		return ""
	}
	registry, err := control.ReadRegistry(ctx, a.Records)
	if err != nil {
		return ""
	}
	problem := ""
	if nodes := registry.Awaited(); len(nodes) > 0 && strings.HasPrefix(registry.Origin, control.FailoverOrigin) {
		problem = "the failover is waiting for " + alarm.Join(nodes) +
			"; nodes restart during a failover, but if one does not return, start it or give it up with 'carillon region failover --accept-lost-shards'"
	} else if len(nodes) > 0 {
		problem = "the restore is waiting for the shards of " + alarm.Join(nodes) +
			"; on each, run 'carillon backup restore --plan' and start the node"
	} else {
		a.complete.Store(true)
	}
	a.Alarms.Set("restore-incomplete", problem != "", problem)
	return problem
}

// Run keeps the alarm up to date until no node is awaited or ctx ends.
func (a *QuarantineAwaited) Run(ctx context.Context) error {
	for a.Problem(ctx); !a.complete.Load() && loop.Sleep(ctx, awaitedEvery) == nil; {
		a.Problem(ctx)
	}
	a.Alarms.Set("restore-incomplete", false, "") // a concurrent call may have raised it again
	return nil
}
