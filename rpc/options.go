package rpc

import (
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"net/http"
	"time"

	"go.opentelemetry.io/otel/trace"

	"github.com/carillon-scheduler/carillon/cron/schedule"
	"github.com/carillon-scheduler/carillon/internal/api/access"
	"github.com/carillon-scheduler/carillon/internal/api/routing"
	"github.com/carillon-scheduler/carillon/rpc/internal/guard"
	"github.com/carillon-scheduler/carillon/rpc/internal/limits"
	"github.com/carillon-scheduler/carillon/shard"
	"github.com/carillon-scheduler/carillon/shard/backend"
	"github.com/carillon-scheduler/carillon/shard/eventlog"
	"github.com/carillon-scheduler/carillon/shard/throughput"
)

// Metrics records finished calls. Implementations must be safe for concurrent use and must not block.
type Metrics interface {
	// Called reports a finished call: code is "ok" or a Connect code in lower case.
	Called(procedure, code string, took time.Duration)
}

// Options are the parts of a node that the handler uses, and its settings. A field is required unless its comment names a default or
// allows nil. Package backend says which errors the parts may return. Each service receives only the parts that it uses.
type Options struct {
	Shards   shard.Source
	Proposer shard.Proposer
	Poller   backend.Poller
	Admitter backend.Admitter
	Tasks    backend.TaskRunner
	Clock    backend.Timekeeper

	Queues    backend.QueueStore
	Tenants   backend.TenantStore
	Pauses    backend.PauseStore
	Consumers backend.ConsumerStore

	Status         backend.StatusReporter
	Operator       backend.Operator
	Verifier       backend.Verifier
	Repairer       backend.Repairer
	Splitter       backend.Splitter
	Backups        backend.BackupSource
	Regions        backend.RegionReporter
	RegionOperator backend.RegionOperator
	Failover       backend.FailoverOperator

	// Logger receives the handler's log. The default is slog.Default().
	Logger *slog.Logger
	// Metrics, if not nil, is notified of each finished call.
	Metrics Metrics
	// TracerProvider, if not nil, records a span for each call.
	TracerProvider trace.TracerProvider
	// Ready returns why the node cannot serve, or nil if it can. It backs the gRPC health service. If Ready is nil, the node
	// always reports that it is serving.
	Ready func() error
	// CORSOrigins lists the origins that may call from a browser, such as "https://console.example" or "*". The default is
	// none.
	CORSOrigins []string
	// MaxPayloadBytes limits a job's payload, up to limits.LargestMaxPayloadBytes. 0 selects limits.DefaultMaxPayloadBytes.
	MaxPayloadBytes int
	// MaxFiresPerDay limits how often a recurring job may fire on its busiest day. 0 means no limit.
	MaxFiresPerDay int
	// KeepsZeroDelay is whether a new job without a delay is due at the timestamp of its log entry, so that the same entry can
	// lease it. That needs a real clock. By default, the job is due a millisecond later.
	KeepsZeroDelay bool
	// Calendar evaluates cron schedules.
	Calendar *schedule.Calendar
	// Workers records the workers that call this node.
	Workers *backend.Roster
	// Journals wakes the calls that wait for a journal.
	Journals *backend.JournalWatcher
	// Growth wakes the calls that wait for a result.
	Growth *eventlog.Growth
	// ClusterWorkers returns the workers of every node.
	ClusterWorkers func(context.Context) []backend.RosterReport
	// Throughput returns every node's report of recent activity.
	Throughput func(context.Context, *throughput.Query) []throughput.Report
	// Stopping is closed when the node begins to shut down, which ends the calls that wait for a result. It may be nil.
	Stopping <-chan struct{}
	// Forming reports whether the shards of a new cluster are still being raised to the newest level. It may be nil.
	Forming func() bool
	// AwaitedNodes returns a sentence that names the nodes whose restored shards the cluster still lacks, or "". It may be nil.
	AwaitedNodes func(context.Context) string
	// HasKeyLimits reports, without blocking, whether a queue limits each fairness key.
	HasKeyLimits func(queue string) bool
	// StorageFull returns why a tenant cannot add logs, signals or other data to its jobs in a shard now, or "" if it can. For a lack of
	// disk space, that is a DiskReserveReason. It must not block.
	StorageFull func(shard uint32, tenant string) string
	// CountLogLines is notified of the log lines in each report: outcome is "accepted", or why they were dropped.
	CountLogLines func(outcome string, lines int)
	// Connected returns a context that ends when the node is cut off from its cluster, and has ended for as long as that lasts.
	// Calls that need a quorum then fail at once. It is nil for a single node.
	Connected func() context.Context
	// Leader says which node leads most shards, so that clients can move there. It must be cheap, and is nil for a single node.
	Leader func() routing.LeaderHint
	// LeadingStore returns this node's store if it leads a shard, and otherwise "". It must be cheap, and is nil for a single node.
	LeadingStore func() string
	// ClusterID identifies the cluster in event cursors, so that the cursor of another cluster is rejected.
	ClusterID string
	// FailoverEpoch returns the epoch that the last failover began, or 0. Callers that have seen a higher one are refused. It must be
	// cheap, and may be nil.
	FailoverEpoch func() uint64

	// By default, every call is served, without rate limits and without an audit log.

	// Authenticator identifies callers, and Access stores their tokens and bindings.
	Authenticator access.Authenticator
	Access        backend.AccessStore
	// Limiter applies rate limits.
	Limiter access.Limiter
	// Audit records privileged calls, and AuditReader lists the records.
	Audit       access.AuditLog
	AuditReader backend.AuditReader
	// MetricsPage, if not nil, serves GET /metrics to callers that may read all tenants and queues.
	MetricsPage http.Handler
}

// withDefaults validates opts and fills in its defaults, so that the parts of the handler need not check for nil.
func (opts Options) withDefaults() (Options, error) {
	if opts.MaxFiresPerDay < 0 {
		return opts, fmt.Errorf("check MaxFiresPerDay: %d is negative", opts.MaxFiresPerDay)
	}
	if opts.MaxPayloadBytes < 0 || opts.MaxPayloadBytes > limits.LargestMaxPayloadBytes {
		return opts, fmt.Errorf("check MaxPayloadBytes: %d is not 0 to %d", opts.MaxPayloadBytes, limits.LargestMaxPayloadBytes)
	}
	opts.MaxPayloadBytes = cmp.Or(opts.MaxPayloadBytes, limits.DefaultMaxPayloadBytes)
	opts.Logger = cmp.Or(opts.Logger, slog.Default())
	opts.Metrics = cmp.Or[Metrics](opts.Metrics, noMetrics{})
	opts.Authenticator = cmp.Or[access.Authenticator](opts.Authenticator, guard.Unguarded{})
	opts.Limiter = cmp.Or[access.Limiter](opts.Limiter, guard.Unguarded{})
	opts.Audit = cmp.Or[access.AuditLog](opts.Audit, guard.Unguarded{})
	if opts.Ready == nil {
		opts.Ready = func() error { return nil }
	}
	if opts.AwaitedNodes == nil {
		opts.AwaitedNodes = func(context.Context) string { return "" }
	}
	if opts.Forming == nil {
		opts.Forming = func() bool { return false }
	}
	if opts.Connected == nil {
		opts.Connected = context.Background
	}
	if opts.LeadingStore == nil {
		opts.LeadingStore = func() string { return "" }
	}
	if opts.Leader == nil {
		opts.Leader = func() routing.LeaderHint { return "" }
	}
	if opts.FailoverEpoch == nil {
		opts.FailoverEpoch = func() uint64 { return 0 }
	}
	return opts, nil
}

type noMetrics struct{}

func (noMetrics) Called(string, string, time.Duration) {}
