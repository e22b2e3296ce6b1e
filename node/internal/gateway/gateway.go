// Package gateway is the one path from a request to its shard. Every command and read goes through the router of package route, on a single
// node as in a cluster. It also wakes the calls that wait for a result. The API handlers and the background loops call it concurrently.
package gateway

import (
	"context"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"sync/atomic"
	"time"

	"github.com/carillon-scheduler/carillon/fsm/result"
	"github.com/carillon-scheduler/carillon/fsm/rows"
	"github.com/carillon-scheduler/carillon/node/internal/cluster"
	"github.com/carillon-scheduler/carillon/node/internal/hosted"
	"github.com/carillon-scheduler/carillon/node/internal/loop"
	"github.com/carillon-scheduler/carillon/node/route"
	"github.com/carillon-scheduler/carillon/node/tuning"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
	"github.com/carillon-scheduler/carillon/shard"
	"github.com/carillon-scheduler/carillon/shard/backend"
)

// maxCancelled limits the workers that are notified at once of the cancellations in one log entry. The others learn of them from
// their next heartbeat.
const maxCancelled = 100

// Config is what New needs. All fields are required.
type Config struct {
	Local     *hosted.Shards
	Peers     *cluster.Peers
	Leaders   *cluster.Leaders
	Placement *cluster.Placement
	Gossip    *cluster.Gossip
	Logger    *slog.Logger
	// DiskStalled is cluster.StalledDisks.PrefersPeers.
	DiskStalled func() bool
}

// Gateway sends commands and reads to the shards that they concern, on this node or on another. It also exchanges the queue interest,
// hints and cancellations of its Poller with the other nodes. It implements shard.Source and shard.Proposer, and is safe for
// concurrent use.
type Gateway struct {
	Config
	Router *route.Router
	Poller *route.Poller
	// Journals has the calls that wait at this node for a change to a journal.
	Journals backend.JournalWatcher

	splits    *shard.Regrouper
	handovers handovers
	hintsSent atomic.Uint64
}

// systemClock implements shard.RegroupClock.
type systemClock struct{}

func (systemClock) Now() time.Time                                   { return time.Now() }
func (systemClock) Sleep(ctx context.Context, d time.Duration) error { return loop.Sleep(ctx, d) }

// New returns a gateway and registers its messages with cfg.Gossip. The caller must run its Poller.
func New(cfg Config) *Gateway {
	gw, local := &Gateway{Config: cfg, splits: shard.NewRegrouper(cfg.Local.Map, systemClock{})}, cfg.Local
	gw.Router = route.New(route.Config{
		Self: local.Store, Local: local, Dial: cfg.Peers.Addr, HTTP: cfg.Peers.Client, Leader: cfg.Leaders.Of, Logger: cfg.Logger,
		IsStandby: cfg.Peers.IsStandby, WrapClient: cfg.Peers.Calls.Client,
	})
	gw.Poller = route.NewPoller(gw.Router, route.PollerConfig{
		Leaders: cfg.Leaders.Stores, Stores: cfg.Peers.HomeOthers, Map: local.Map,
		Interested: func() { cfg.Gossip.Changed(cluster.KindInterest) },
	})
	cfg.Gossip.Publish(cluster.Topic{
		Kind: cluster.KindInterest, Period: tuning.InterestEvery, OnDemand: true,
		State: func() ([][]byte, bool, error) {
			queues := gw.Poller.Interest()
			return [][]byte{cluster.EncodeNames(queues)}, len(queues) == 0, nil
		},
	})
	for kind, handle := range map[cluster.Kind]func(from string, names []string){
		cluster.KindInterest:  func(from string, queues []string) { local.Dispatcher.SetInterest(from, queues) },
		cluster.KindHint:      gw.Poller.Hinted,
		cluster.KindCancelled: func(_ string, workers []string) { gw.Poller.Cancelled(workers) },
	} {
		cfg.Gossip.Subscribe(kind, func(from string, payload []byte) error {
			handle(from, cluster.DecodeNames(payload))
			return nil
		})
	}
	cfg.Gossip.Subscribe(cluster.KindJournals, gw.receiveJournals)
	return gw
}

// Do applies cmd to a shard, on whichever node leads it. If the shard has been split, a command about jobs or leases goes to its
// descendants, and any other fails with *shard.Retired.
func (gw *Gateway) Do(ctx context.Context, shard uint32, cmd *storagev1.Command) (res result.Result, err error) {
	err = gw.handovers.call(ctx, shard, func() (final bool, err error) {
		res, err = gw.splits.Do(ctx, shard, cmd, gw.Router.DoAll)
		return false, err
	})
	return res, err
}

// DoAll is Do for several commands at once. The completions of a mostly idle worker may wait for the next tick.
func (gw *Gateway) DoAll(ctx context.Context, cmds []shard.Command) []shard.Outcome {
	send := gw.Router.DoAll
	if gw.Poller.CanDelay(cmds) {
		send = gw.Router.Piggyback
	}
	return gw.handovers.propose(ctx, cmds, func(ctx context.Context, cmds []shard.Command) []shard.Outcome {
		return gw.splits.DoAll(ctx, cmds, send)
	})
}

// View calls fn with a snapshot of the shard's committed rows. It reads this node's replica if that is a voter or, for a stale
// read, a standby. Otherwise it reads another node's. If the shard has been split, it fails with *shard.Retired and does not call fn.
func (gw *Gateway) View(ctx context.Context, shard uint32, stale bool, fn func(rows.Reader) error) error {
	open := func(fn func(rows.Reader) error) error { return gw.view(ctx, shard, stale, fn) }
	return gw.handovers.call(ctx, shard, func() (called bool, err error) {
		err = gw.splits.View(ctx, shard, open, func(r rows.Reader) error {
			called = true
			return fn(r)
		})
		return called, err
	})
}

func (gw *Gateway) view(ctx context.Context, id uint32, stale bool, fn func(rows.Reader) error) error {
	s, _ := gw.Local.Host.StatusOf(id)
	// A follower cannot catch up with its leader while its disk stalls.
	wouldHang := !stale && gw.DiskStalled() && gw.Leaders.Of(id) != gw.Local.Store
	if wouldHang || !slices.Contains(s.Conf.Voters, s.ReplicaID) && !(stale && s.HasRows() && !s.Installing && gw.Peers.IsOutsideHome(gw.Local.Store)) {
		var readers []string
		if stale {
			readers = gw.nearFirst(gw.holdersOf(id))
		} else {
			readers = gw.ReadersOf(id)
		}
		// Each probe of a lost home would cost the read a timeout.
		if gw.Peers.IsOutsideHome(gw.Local.Store) && len(readers) > 0 {
			if readers = slices.DeleteFunc(readers, gw.Router.Suspects); len(readers) == 0 {
				return &shard.Unavailable{Reason: fmt.Sprintf("no node that could serve shard %d is reachable", id), RetryAfter: handoverWait}
			}
		}
		err := gw.Router.View(ctx, id, stale, readers, func(r rows.Reader) error { return shard.Decode(id, r, fn) })
		gw.Local.CorruptRows.Observe(id, err)
		return err
	}
	return route.APIError(gw.Local.View(ctx, id, stale, shard.UnlessSealed(fn)))
}

// Shards returns the shards of the cluster, in order.
func (gw *Gateway) Shards() []uint32 { return gw.Local.Map.Shards() }

// ShardOf returns the shard of a job and of its executions.
func (gw *Gateway) ShardOf(tenant, jobID string) uint32 { return gw.Local.Map.ShardOf(tenant, jobID) }

// Current returns the newest map that this node knows.
func (gw *Gateway) Current() *shard.Map { return gw.Local.Map.Current() }

// ReadersOf returns the other stores that can serve a linearizable read of a shard, starting with its leader. It leaves out the
// standbys, which would have to ask the home anyway.
func (gw *Gateway) ReadersOf(shard uint32) []string {
	leader := gw.Leaders.Of(shard)
	return slices.DeleteFunc(gw.holdersOf(shard), func(store string) bool { return store != leader && gw.Peers.IsStandby(store) })
}

// nearFirst moves the stores in this node's region to the front.
func (gw *Gateway) nearFirst(stores []string) []string {
	var near, far []string
	for _, store := range stores {
		if gw.Peers.IsFar(store) {
			far = append(far, store)
		} else {
			near = append(near, store)
		}
	}
	return append(near, far...)
}

// holdersOf returns the other stores with a replica of a shard, starting with its leader.
func (gw *Gateway) holdersOf(shard uint32) (stores []string) {
	add := func(store string) {
		if store != "" && store != gw.Local.Store && !slices.Contains(stores, store) {
			stores = append(stores, store)
		}
	}
	add(gw.Leaders.Of(shard))
	placed := gw.Placement.Stores(shard)
	for _, id := range slices.Sorted(maps.Keys(placed)) {
		add(placed[id])
	}
	return stores
}

// Hint notifies a peer that queues in which its polls are waiting have ready executions here.
func (gw *Gateway) Hint(store string, queues []string) {
	gw.hintsSent.Add(uint64(len(queues)))
	gw.Gossip.Send(store, cluster.KindHint, cluster.EncodeNames(queues))
}

// HintsSent returns the total number of queues in all calls of Hint.
func (gw *Gateway) HintsSent() uint64 { return gw.hintsSent.Load() }

// Cancelled interrupts the polls of the workers that hold these leases, on every node, so that they send a heartbeat at once.
func (gw *Gateway) Cancelled(leases []result.LeaseRef) {
	var workers []string
	for _, l := range leases {
		if !slices.Contains(workers, l.Worker) && len(workers) < maxCancelled {
			workers = append(workers, l.Worker)
		}
	}
	gw.Poller.Cancelled(workers)
	gw.Gossip.Broadcast(cluster.KindCancelled, cluster.EncodeNames(workers))
}

// Refuse returns an error that the API reports as a rejection with the given code, naming the given field of the request.
func Refuse(code result.Code, field, format string, args ...any) error {
	return &shard.Refused{Refusal: &result.Refusal{Code: code, Field: field, Message: fmt.Sprintf(format, args...)}}
}
