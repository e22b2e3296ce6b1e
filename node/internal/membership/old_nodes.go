package membership

import (
	"context"
	"fmt"
	"regexp"
	"slices"
	"time"

	"github.com/carillon-scheduler/carillon/control"
	"github.com/carillon-scheduler/carillon/fsm/bound"
	"github.com/carillon-scheduler/carillon/node/internal/cluster"
	"github.com/carillon-scheduler/carillon/node/internal/loop"
	clusterv1 "github.com/carillon-scheduler/carillon/proto/carillon/cluster/v1"
)

// A leader raises its shard to bound.BaseLevel at once, so it must not run beside a node from before version 0.5.0. Such a node tells its
// level only to the control plane, where the record remains after it has stopped. It is therefore kept apart in several ways:
//
//   - A starting node refuses to go on if an old one responds to its probes. It has not written to its store by then.
//   - An old node's probes and join requests are refused, so it waits or ends, and logs the reason. Version 0.1.0 restarts without a
//     probe, and is refused by the control plane; see control.AccessRecords.Fenced.
//   - A starting node waits while an old one holds a lease in the control plane, in case the probes have missed it.
//   - If an old node was cut off and returns, cluster.Network drops its raft messages and refuses its calls.

// callbackTimeout limits the probe of a caller. It leaves time to respond within the caller's probeTimeout.
const callbackTimeout = probeTimeout / 4

// oldVersion matches what the releases before 0.5.0 report: "dev", a commit, or the go command's name for a commit.
var oldVersion = regexp.MustCompile(`^(dev|[0-9a-f]{7,40}(-dirty)?|v0\.0\.0-.*)$`)

// refuseOldNode returns an error if res, which may be nil, comes from a release before 0.5.0. Up to 0.5.0, a probe has no level.
func refuseOldNode(res *clusterv1.ProbeResponse) error {
	if res.GetLevel() != 0 || !oldVersion.MatchString(res.GetVersion()) {
		return nil
	}
	return cluster.OldNodeError(res.GetName())
}

// refuseOldCaller probes the node that has called from addr, unless its store is registered with a supported release. A caller that does
// not respond is accepted. The probe has no address, so it causes no further one.
func (dg *DiskGuard) refuseOldCaller(ctx context.Context, store, addr string) error {
	if addr == "" || dg.peers.Level(store) >= bound.BaseLevel {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, callbackTimeout)
	defer cancel()
	res, _ := dg.peers.Ask().Probe(ctx, addr, &clusterv1.ProbeRequest{StoreUuid: dg.dir.Ident().StoreUUID})
	return refuseOldNode(res)
}

// awaitOldNodes returns when no old node holds a lease. That of a killed node expires, unless it is first started with a supported release.
func (m *Member) awaitOldNodes(ctx context.Context) error {
	for logged := time.Now(); ; {
		stores, err := m.plane.Stores(ctx)
		if err != nil {
			return err
		}
		i := slices.IndexFunc(stores, func(s control.StoreRecord) bool { return s.Live && cluster.IsOld(s) })
		if i < 0 {
			return nil
		}
		reason := fmt.Sprintf("the lease of node %s to expire; if it does not, %v", stores[i].Name, cluster.OldNodeError(stores[i].Name))
		m.deps.WaitFor(reason)
		if time.Since(logged) > waitLogEvery {
			m.logger.Warn("waiting for other nodes", "for", reason)
			logged = time.Now()
		}
		if err := loop.Sleep(ctx, formEvery); err != nil {
			return err
		}
	}
}
