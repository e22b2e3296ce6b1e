package client

import (
	"cmp"
	"context"
	"crypto/rand"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"strings"
	"sync"
	"time"

	"connectrpc.com/connect/v2"
	"connectrpc.com/connect/v2/connecthttp"

	"github.com/carillon-scheduler/carillon/client/internal/transport"
	"github.com/carillon-scheduler/carillon/proto/carillon/v1/carillonv1connect"
	"github.com/carillon-scheduler/carillon/proto/codec"
)

// DefaultAddress is the address on which a node listens by default.
const DefaultAddress = "http://127.0.0.1:7070"

// Client is a client of a Carillon server or cluster. Create one with [New] and share
// it: it is safe for concurrent use.
//
// [Client.Create] takes and returns plain Go types. Most other methods correspond to
// the API call of the same name and use its protobuf messages. All of them retry
// transient failures, as the package documentation describes.
type Client struct {
	options   options
	endpoints *transport.Endpoints
	prober    transport.Prober
	leader    *transport.LeaderFinder
	spreader  *transport.Spreader
	directory *transport.Directory
	// monitors and revisions have one element per endpoint.
	monitors  []*transport.Monitor
	revisions []*transport.RevisionCheck
	budget    *budget
	creates   *merger[*pendingCreate]
	warnings  *warningLog

	rpc        *connect.Client
	jobs       carillonv1connect.JobServiceClient
	workers    carillonv1connect.WorkerServiceClient
	exchanges  carillonv1connect.ExchangeServiceClient
	steps      carillonv1connect.StepServiceClient
	journals   carillonv1connect.JournalServiceClient
	executions carillonv1connect.ExecutionServiceClient
	queues     carillonv1connect.QueueServiceClient
	scaling    carillonv1connect.ScalingServiceClient
	tenants    carillonv1connect.TenantServiceClient
	pauses     carillonv1connect.PauseServiceClient
	cluster    carillonv1connect.ClusterServiceClient
	schedules  carillonv1connect.ScheduleServiceClient
	access     carillonv1connect.AccessServiceClient
	audit      carillonv1connect.AuditServiceClient
	batches    carillonv1connect.BatchServiceClient
	backlog    carillonv1connect.BacklogServiceClient
	activity   carillonv1connect.ActivityServiceClient
	events     carillonv1connect.EventServiceClient
	backups    carillonv1connect.BackupServiceClient
	restores   carillonv1connect.RestoreServiceClient
	reconciler carillonv1connect.ReconcileServiceClient
	repairs    carillonv1connect.RepairServiceClient
	undeletes  carillonv1connect.UndeleteServiceClient
	splits     carillonv1connect.SplitServiceClient
	regions    carillonv1connect.RegionServiceClient

	// closed is cancelled by Close, which aborts batched creates and probes.
	closed context.Context
	close  context.CancelFunc
	// closing keeps a probe from starting while Close waits for probes to finish.
	closing sync.Mutex
	probes  sync.WaitGroup
	// own is the transport that New created, or nil if the caller supplied one.
	own *transport.Negotiator
}

type options struct {
	transport connecthttp.HTTPClient
	// inProcess replaces the network if it is set.
	inProcess connect.Transport
	timeout   time.Duration
	logger    *slog.Logger
	merge     bool
	spread    bool
	// workerLogger is the default logger of workers. Unlike logger, it does not
	// discard by default, because worker failures should be visible without setup.
	workerLogger *slog.Logger
	// tls is nil without WithTLS.
	tls *tls.Config
	// token is nil without a token option.
	token          *tokenOption
	plaintextToken bool
	// onWarning is nil without WithWarningHandler. It is a pointer so that options are comparable.
	onWarning *func(Warning)
}

// Option configures a [Client]. Pass options to [New].
type Option func(*options)

// WithTransport sends requests through t. The token options still apply.
//
// The default transport uses HTTP/2, or HTTP/1.1 where a reverse proxy requires it, and
// follows HTTPS_PROXY, HTTP_PROXY and NO_PROXY.
func WithTransport(t connecthttp.HTTPClient) Option { return func(o *options) { o.transport = t } }

// InProcess sends calls to the node in whose process the client runs, and ignores the address and the options for transports and
// tokens. It exists for the connectors of carillon serve, and may change in any release.
func InProcess(t connect.Transport) Option { return func(o *options) { o.inProcess = t } }

// WithTLS sets the TLS configuration for https addresses, such as the authorities to
// trust and a client certificate, and makes https the default for addresses without a
// scheme. A nil config trusts the system's authorities. WithTLS cannot be combined with
// [WithTransport], whose transport has its own configuration.
func WithTLS(config *tls.Config) Option {
	return func(o *options) {
		if o.tls = config; config == nil {
			o.tls = new(tls.Config)
		}
	}
}

// WithTimeout sets the timeout, including retries, of calls whose context has no
// deadline. The default is [DefaultTimeout].
func WithTimeout(d time.Duration) Option { return func(o *options) { o.timeout = d } }

// WithLogger sets the logger for the client's retries, which are logged at debug
// level, for the server's warnings and for its workers. By default retries are not
// logged, and warnings and workers use [slog.Default].
func WithLogger(l *slog.Logger) Option { return func(o *options) { o.logger = l } }

// WithoutMerging sends each Create or CreateJob call in its own request. By default,
// concurrent creates are batched.
func WithoutMerging() Option { return func(o *options) { o.merge = false } }

// WithoutSpreading keeps the client and its workers at the first address while no node
// leads most shards. That node then forwards their calls.
func WithoutSpreading() Option { return func(o *options) { o.spread = false } }

// New returns a client for the nodes at address, a comma-separated list of "host:port"
// pairs or URLs. An empty address means [DefaultAddress]. The client starts with the first
// address, moves to that of the node that leads most shards, and fails over to the next
// one when a node is unavailable or stops responding. If no node leads most shards, it moves
// to a random one that leads some, and each worker calls the node that has its jobs.
// An address without a scheme uses http, or https with [WithTLS].
//
// New does not connect. It returns an error if an address or option is invalid.
func New(address string, opts ...Option) (*Client, error) {
	o := options{timeout: DefaultTimeout, merge: true, spread: true}
	for _, opt := range opts {
		opt(&o)
	}
	if o.workerLogger = o.logger; o.logger == nil {
		o.logger, o.workerLogger = slog.New(slog.DiscardHandler), slog.Default()
	}
	if o.timeout <= 0 {
		return nil, fmt.Errorf("make client: timeout must be positive, is %s", o.timeout)
	}
	scheme := "http"
	if o.tls != nil {
		if scheme = "https"; o.transport != nil {
			return nil, errors.New("make client: WithTLS cannot be combined with WithTransport; configure TLS in the transport and use https addresses")
		}
	}
	eps, err := transport.ParseEndpoints(cmp.Or(strings.TrimSpace(address), strings.TrimPrefix(DefaultAddress, "http://")), scheme)
	if err != nil {
		return nil, fmt.Errorf("make client: %w", err)
	}
	c := &Client{options: o, endpoints: eps, budget: newBudget(), warnings: &warningLog{logger: o.workerLogger}}
	doer := o.transport
	if doer == nil {
		c.own = transport.NewNegotiator(len(eps.URLs), cmp.Or(o.tls, new(tls.Config)))
		doer = &http.Client{Transport: c.own}
	}
	if doer, err = authenticating(doer, o, eps.URLs); err != nil {
		return nil, fmt.Errorf("make client: %w", err)
	}
	c.connect(&transport.EndpointDoer{Next: doer})
	c.closed, c.close = context.WithCancel(context.Background())
	c.creates = newMerger(c.sendCreates, createLimits)
	return c, nil
}

func (c *Client) connect(doer connecthttp.HTTPClient) {
	// transport.EndpointDoer replaces this placeholder host on each try.
	overHTTP := connecthttp.NewTransport(doer, "http://carillon",
		connecthttp.WithCodecs(codec.Proto{}),
		// Payloads are small or opaque and the network is usually local, so gzip costs
		// more than it saves.
		connecthttp.WithCompressors(),
		connecthttp.WithReadMaxBytes(maxResponseBytes),
	)
	c.rpc = connect.NewClient(cmp.Or(c.options.inProcess, overHTTP))
	c.jobs = carillonv1connect.NewJobServiceClient(c.rpc)
	c.workers = carillonv1connect.NewWorkerServiceClient(c.rpc)
	c.exchanges = carillonv1connect.NewExchangeServiceClient(c.rpc)
	c.steps = carillonv1connect.NewStepServiceClient(c.rpc)
	c.journals = carillonv1connect.NewJournalServiceClient(c.rpc)
	c.executions = carillonv1connect.NewExecutionServiceClient(c.rpc)
	c.queues = carillonv1connect.NewQueueServiceClient(c.rpc)
	c.scaling = carillonv1connect.NewScalingServiceClient(c.rpc)
	c.tenants = carillonv1connect.NewTenantServiceClient(c.rpc)
	c.pauses = carillonv1connect.NewPauseServiceClient(c.rpc)
	c.cluster = carillonv1connect.NewClusterServiceClient(c.rpc)
	c.schedules = carillonv1connect.NewScheduleServiceClient(c.rpc)
	c.access = carillonv1connect.NewAccessServiceClient(c.rpc)
	c.audit = carillonv1connect.NewAuditServiceClient(c.rpc)
	c.batches = carillonv1connect.NewBatchServiceClient(c.rpc)
	c.backlog = carillonv1connect.NewBacklogServiceClient(c.rpc)
	c.activity = carillonv1connect.NewActivityServiceClient(c.rpc)
	c.events = carillonv1connect.NewEventServiceClient(c.rpc)
	c.backups = carillonv1connect.NewBackupServiceClient(c.rpc)
	c.restores = carillonv1connect.NewRestoreServiceClient(c.rpc)
	c.reconciler = carillonv1connect.NewReconcileServiceClient(c.rpc)
	c.repairs = carillonv1connect.NewRepairServiceClient(c.rpc)
	c.undeletes = carillonv1connect.NewUndeleteServiceClient(c.rpc)
	c.splits = carillonv1connect.NewSplitServiceClient(c.rpc)
	c.regions = carillonv1connect.NewRegionServiceClient(c.rpc)

	c.prober = transport.Prober{Endpoints: c.endpoints, Check: c.check, Probe: c.probe, Role: c.fetchRole}
	c.leader = transport.NewLeaderFinder(c.prober, c.spawn)
	c.spreader, c.directory = transport.NewSpreader(c.prober, c.spawn), transport.NewDirectory(c.prober, c.spawn)
	for i := range uint32(len(c.endpoints.URLs)) {
		c.monitors = append(c.monitors, transport.NewMonitor(i, c.prober, c.spawn))
		c.revisions = append(c.revisions, transport.NewRevisionCheck(func(ctx context.Context) (bool, error) { return c.checkRevision(ctx, i) }))
	}
}

// spawn runs f in a goroutine that Close cancels and waits for. After Close it does nothing.
func (c *Client) spawn(f func(context.Context)) {
	c.closing.Lock()
	defer c.closing.Unlock()
	if c.closed.Err() == nil {
		c.probes.Go(func() { f(c.closed) })
	}
}

// Close aborts batched creates that are in flight, waits for the client's goroutines
// and closes idle connections. Batched creates fail with [ErrClosed] afterwards. Close
// may be called more than once.
func (c *Client) Close() error {
	c.closing.Lock()
	c.close()
	c.closing.Unlock()
	c.creates.Close()
	c.probes.Wait()
	if c.own != nil {
		c.own.CloseIdleConnections()
	}
	return nil
}

var _ io.Closer = (*Client)(nil)

// ErrClosed is returned by a batched create on a client that has been closed.
var ErrClosed = errMergerClosed

// newKey returns a random idempotency key: 130 bits, as 26 lower-case letters and
// digits.
func newKey() string { return strings.ToLower(rand.Text()) }

// keyOr returns key, or a new one if it is empty.
func keyOr(key string) string {
	if key == "" {
		return newKey()
	}
	return key
}
