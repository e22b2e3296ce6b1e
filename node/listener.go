package node

import (
	"log/slog"

	"github.com/carillon-scheduler/carillon/fsm/quarantine"
	"github.com/carillon-scheduler/carillon/fsm/result"
	"github.com/carillon-scheduler/carillon/fsm/rows"
	"github.com/carillon-scheduler/carillon/node/dispatch"
	"github.com/carillon-scheduler/carillon/node/expand"
	"github.com/carillon-scheduler/carillon/node/internal/admin"
	"github.com/carillon-scheduler/carillon/node/internal/cluster"
	"github.com/carillon-scheduler/carillon/node/internal/hosted"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
	"github.com/carillon-scheduler/carillon/shard"
	"github.com/carillon-scheduler/carillon/shard/throughput"
	"github.com/carillon-scheduler/carillon/store"
)

// shardListener passes the events of the shards that this node leads to the services. It runs on the replica loop and must not block.
type shardListener struct {
	*core
	routingParts
	maintenanceParts
	expander *expand.Expander
	activity *throughput.History
	logger   *slog.Logger
}

func (l *shardListener) OnEstablished(shard uint32, term uint64) {
	l.logger.Debug("shard established", "shard", shard, "epoch", term)
	// After an I/O error this finds no quarantine. The dispatcher then meets the error too, and stops the node.
	if quarantine.Active(store.NewReader(l.local.Engine, shard)) {
		l.local.Quarantine.Add(shard, term)
		l.local.Dispatcher.Takeover(shard, term) // see idleRows
		l.tasks.Scan(shard)
	} else {
		l.startFiring(shard, term)
	}
	l.settings.Established(shard)
	l.admission.Established(shard, term)
	l.gateway.Journals.WakeAll() // the entries that were applied during the election were not reported
	l.gossip.Changed(cluster.KindLeaders)
	l.clock.Notify()
}

// startFiring makes the parts that act on a shard's jobs load its rows.
func (l *shardListener) startFiring(shard uint32, term uint64) {
	l.local.Dispatcher.Takeover(shard, term)
	l.expander.Takeover(shard)
	l.tasks.Scan(shard)
}

func (l *shardListener) OnApplied(shard uint32, effects *result.Effects) {
	switch {
	case !l.local.Quarantine.Has(shard):
		l.local.Dispatcher.Applied(shard, effects)
		l.expander.Applied(shard, effects)
	case effects.QuarantineEnded:
		l.logger.Info("shard released from quarantine", "shard", shard)
		l.startFiring(shard, l.local.Quarantine.Remove(shard))
	default:
		l.local.Quarantine.Applied(effects)
	}
	if effects.TasksStarted {
		l.tasks.Scan(shard)
	}
	l.admission.Applied(shard, effects)
	if len(effects.Cancels) > 0 {
		l.gateway.Cancelled(effects.Cancels)
	}
	if len(effects.Journals) > 0 {
		l.gateway.JournalsChanged(effects.Journals)
	}
	l.metrics.Applied(effects)
	if len(effects.Activities) > 0 {
		l.activity.Record(l.local.Clock.Now(), effects.Activities)
	}
	l.clock.EntryApplied()
}

func (l *shardListener) OnStepDown(shard uint32) {
	if rows.SealOf(store.NewReader(l.local.Engine, shard)) == nil {
		l.logger.Warn("shard no longer led here", "shard", shard)
	}
	l.local.Quarantine.Remove(shard)
	l.local.Dispatcher.StepDown(shard)
	l.expander.StepDown(shard)
	l.settings.SteppedDown(shard)
	l.admission.SteppedDown(shard)
	l.gossip.Changed(cluster.KindLeaders)
}

// shardHost is what dispatch.Host and expand.Host have in common.
type shardHost struct {
	local *hosted.Shards
	clock admin.ClockKeeper
}

func (h shardHost) Now() int64 { return h.local.Clock.Now() }

func (h shardHost) MayFire() bool { return h.local.Clock.MayFire() }

// dispatchHost implements dispatch.Host.
type dispatchHost struct{ shardHost }

func (h dispatchHost) ProposeAll(all []shard.Command) {
	for i := range all {
		all[i].Relaxed, all[i].Last = h.clock.Relaxed(all[i].Command), true
	}
	h.local.Host.ProposeAll(all)
}

func (h dispatchHost) Rows(shard uint32) dispatch.Rows {
	rows := store.NewReader(h.local.Engine, shard)
	if h.local.Quarantine.Has(shard) {
		return idleRows{rows}
	}
	return rows
}

func (h dispatchHost) ShardOf(tenant, jobID string) uint32 {
	return h.local.Map.ShardOf(tenant, jobID)
}

// expandHost implements expand.Host.
type expandHost struct{ shardHost }

func (h expandHost) Propose(shardID uint32, cmd *storagev1.Command, done func(result.Result, error)) {
	h.local.Host.ProposeAll([]shard.Command{{Shard: shardID, Command: cmd, Relaxed: h.clock.Relaxed(cmd), Done: done}})
}

func (h expandHost) Rows(shard uint32) expand.Rows { return store.NewReader(h.local.Engine, shard) }
