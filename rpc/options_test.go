package rpc

import (
	"cmp"
	"context"
	"net/http"

	"github.com/carillon-scheduler/carillon/cron/schedule"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
	"github.com/carillon-scheduler/carillon/shard"
	"github.com/carillon-scheduler/carillon/shard/backend"
	"github.com/carillon-scheduler/carillon/shard/eventlog"
	"github.com/carillon-scheduler/carillon/shard/reads"
)

// testBackend has the parts of a node that a fakeBackend provides. A test wraps one to change some of its methods.
type testBackend interface {
	shard.Source
	shard.Proposer
	backend.Admitter
	backend.Poller
	backend.QueueStore
	backend.TenantStore
	backend.PauseStore
	backend.TaskRunner
	backend.Operator
	backend.Verifier
	backend.StatusReporter
	backend.Timekeeper
}

func assembleOn(b testBackend, opts Options) (*assembly, error) { return assemble(optionsOn(b, opts)) }

func handlerOn(b testBackend, opts Options) (http.Handler, error) {
	return NewHandler(optionsOn(b, opts))
}

// optionsOn completes opts with b and with the parts of an idle single node.
func optionsOn(b testBackend, opts Options) Options {
	opts.Shards, opts.Proposer, opts.Poller, opts.Admitter, opts.Tasks, opts.Clock = b, b, b, b, b, b
	opts.Queues, opts.Tenants, opts.Pauses, opts.Status, opts.Operator, opts.Verifier = b, b, b, b, b, b
	opts.Splitter, opts.Regions, opts.Calendar = noSplits{}, noRegions{}, schedule.Builtin()
	opts.Growth = cmp.Or(opts.Growth, &eventlog.Growth{})
	opts.Journals = cmp.Or(opts.Journals, &backend.JournalWatcher{})
	opts.Workers = &backend.Roster{}
	opts.ClusterWorkers = func(context.Context) []backend.RosterReport {
		return []backend.RosterReport{opts.Workers.Report(b.NowMS())}
	}
	opts.CountLogLines = func(string, int) {}
	opts.HasKeyLimits = func(queue string) bool {
		settings, _ := b.Queue(context.Background(), queue)
		return reads.LimitsKeysPerShard(settings)
	}
	if opts.StorageFull == nil {
		opts.StorageFull = func(uint32, string) string { return "" }
	}
	return opts
}

type noSplits struct{ backend.Splitter }

func (noSplits) Last() backend.Split { return backend.Split{} }

func (noSplits) LastAutoSplit() *backend.AutoSplit { return nil }

type noRegions struct{}

func (noRegions) Regions() *carillonv1.Regions { return nil }
