// Package relay delivers executions as webhooks: it POSTs each payload to a URL, which
// turns any HTTP endpoint into a Carillon worker. It implements "carillon relay".
// Requests can be signed as Standard Webhooks specifies, and a circuit breaker stops
// them while the endpoint is failing.
//
// Claims, leases and heartbeats are left to a [client.Worker], which uses
// [Relay.Handle] as its handler and [Relay.Gate] as its gate:
//
//	w := client.NewWorker(c, client.WorkerConfig{Queues: []string{"hooks"}, Gate: r.Gate}, r.Handle)
//
// A Relay can instead post batches of events, as "carillon events relay" does. Pass
// [Relay.EventHandler] to a [client.Consumer].
//
// A Relay is safe for concurrent use and starts no goroutines of its own.
package relay

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"net/http/httptrace"
	"net/netip"
	"net/url"
	"sync/atomic"
	"time"
	"unicode/utf8"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/carillon-scheduler/carillon/client"
	"github.com/carillon-scheduler/carillon/internal/api/errorinfo"
)

// Config specifies where and how executions are delivered. All fields except Secrets,
// SecretFiles, AllowPrivate, MaxRedirects and DetectJSON are required.
type Config struct {
	// URL is the http or https endpoint to post to.
	URL string
	// Secrets are the signing keys, as returned by [ParseSecret]. Each request carries
	// one signature per key, and a receiver may verify any of them. Without keys,
	// requests are not signed.
	Secrets [][]byte
	// SecretFiles name files with further keys, in the format of [ReadSecretFile]. Each is
	// read again when it changes. While one is unusable, its last key stays in use.
	SecretFiles []string
	// Timeout limits each request, including reading the response.
	Timeout time.Duration
	// AllowPrivate allows requests to non-public addresses, such as loopback, private
	// and link-local ones.
	AllowPrivate bool
	// MaxRedirects is the number of redirects to follow per request, 0 to 10.
	// Redirects that change the method or downgrade from https are never followed.
	MaxRedirects int
	// DetectJSON sends a payload as application/json if it is valid JSON and its job has no
	// content type. The default for such jobs is application/octet-stream.
	DetectJSON bool
	// MaxRetryAfter caps the delay that a Retry-After header can request.
	MaxRetryAfter time.Duration
	// Failures is the number of consecutive failures that opens the circuit breaker.
	// No requests are then sent for Pause, after which one probe request tests the
	// endpoint.
	Failures int
	Pause    time.Duration
	// Logger receives the outcome of each execution and the breaker's state changes.
	Logger *slog.Logger
}

func (c *Config) validate() error {
	switch {
	case c.Timeout <= 0:
		return fmt.Errorf("timeout: must be positive, is %s", c.Timeout)
	case c.MaxRedirects < 0 || c.MaxRedirects > 10:
		return fmt.Errorf("max-redirects: want 0 to 10, is %d", c.MaxRedirects)
	case c.MaxRetryAfter < 0 || c.MaxRetryAfter > 7*24*time.Hour:
		return fmt.Errorf("max-retry-after: want 0 to 7 days, is %s", c.MaxRetryAfter)
	case c.Failures < 1 || c.Failures > 1000:
		return fmt.Errorf("breaker-failures: want 1 to 1,000, is %d", c.Failures)
	case c.Pause < time.Millisecond:
		return fmt.Errorf("breaker-pause: want at least 1ms, is %s", c.Pause)
	}
	return nil
}

// Relay posts executions or events to one URL. Create one with [New].
type Relay struct {
	config   Config
	url      *url.URL
	http     *http.Client
	breaker  *breaker
	throttle throttle
	metrics  *metrics
	secrets  *secretFiles
	// outage is the last sign that the host is down, or nil if it has worked since.
	outage atomic.Pointer[outage]
	// failedProbes counts the failed probes that reached the host since it last
	// worked.
	failedProbes atomic.Int64
	// endpointErrors counts endpoint errors since the host last accepted an execution
	// or rejected one for its content.
	endpointErrors atomic.Int64
}

// New returns a Relay. If the configuration is invalid, the error names the setting.
func New(config Config) (*Relay, error) {
	if err := config.validate(); err != nil {
		return nil, err
	}
	u, err := url.Parse(config.URL)
	switch {
	case err != nil:
		return nil, errors.New("url: is malformed; percent-encode spaces and special characters") // err would quote a password
	case u.Scheme != "https" && u.Scheme != "http", u.Hostname() == "":
		return nil, fmt.Errorf("url: want one that begins with https:// or http://, is %q", u.Redacted())
	case u.Fragment != "":
		return nil, fmt.Errorf("url: must not have a fragment: %q", u.Redacted())
	}
	// A host name may resolve differently later, so it is checked on each connection.
	// A literal private address would always be rejected, so fail now.
	if address, err := netip.ParseAddr(u.Hostname()); err == nil && !config.AllowPrivate && !isPublic(address) {
		return nil, fmt.Errorf("url: %w", notPublic(address))
	}
	config.Logger = config.Logger.With("host", u.Host)
	if !config.AllowPrivate {
		warnIfProxied(config.Logger, u)
	}
	r := &Relay{config: config, url: u, http: newHTTPClient(config)}
	if r.secrets, err = openSecretFiles(config.SecretFiles, config.Logger); err != nil {
		return nil, err
	}
	r.breaker = newBreaker(u.Host, config, func() bool { return r.endpointErrors.Load() >= int64(config.Failures) })
	r.metrics = newMetrics(u.Host, r.breaker, &r.throttle)
	return r, nil
}

// Collectors returns the relay's Prometheus metrics.
func (r *Relay) Collectors() []prometheus.Collector { return r.metrics.all() }

// Gate is for use as [client.WorkerConfig.Gate]. It admits nothing while the host is
// throttled or the breaker is open, and a single execution as a probe while the
// breaker is half-open.
func (r *Relay) Gate(ctx context.Context, free int) int {
	for {
		admitted := r.breaker.gate(ctx, free)
		wait := r.throttle.remaining()
		if wait == 0 {
			return admitted
		}
		if !r.breaker.sleep(ctx, wait) {
			return 0
		}
	}
}

// Close closes idle connections.
func (r *Relay) Close() { r.http.CloseIdleConnections() }

// Handle is a [client.Handler] that posts the execution and derives the outcome from
// the HTTP status. A 2xx response succeeds, with the body as the result, which is
// truncated to [client.MaxResult]. Redirects that are not followed, 401, 408, 425, 429 and
// 5xx are retried, and other 4xx statuses fail permanently. While the host is unreachable
// or the breaker is probing, executions are snoozed instead. See docs/guides/workers.md.
func (r *Relay) Handle(ctx context.Context, e *client.Execution) ([]byte, error) {
	if wait := r.throttle.remaining(); wait > 0 {
		return nil, client.Release(errorinfo.Unstarted(fmt.Errorf("%w for another %s", errThrottled, wait.Round(time.Millisecond))))
	}
	done, probe, err := r.breaker.allow()
	if err != nil {
		return nil, client.Release(errorinfo.Unstarted(err))
	}
	began := time.Now()
	header := http.Header{}
	setHeaders(header, e)
	if r.config.DetectJSON && e.ContentType == "" && utf8.Valid(e.Payload) && json.Valid(e.Payload) {
		header.Set("Content-Type", "application/json")
	}
	a := r.post(ctx, e.ID, header, e.Payload)
	verdict := r.judge(ctx, a)
	if verdict == nil {
		r.failedProbes.Store(0)
	}
	done(verdict)
	r.recordHealth(a, verdict)
	r.metrics.observe(a, time.Since(began))
	result, err := r.outcome(ctx, e, a, verdict)
	mayHaveActed := a.sent && errors.Is(verdict, errUnavailable) || a.status/100 == 3 // a form's handler redirects when it is done
	switch {
	case e.MaxAttempts == 1 && mayHaveActed: // it is not sent again
	case probe && (errors.Is(verdict, errUnavailable) || errors.Is(verdict, errEndpointStillDown)):
		// The host may be down. Snooze, so that probes do not use up the attempts of
		// one execution after another.
		err = fmt.Errorf("%w: probe failed: %w", client.SnoozeFor(r.afterProbe(e, a)), err)
	case errors.Is(verdict, errEndpointStillDown):
		err = fmt.Errorf("%w: %w: %w", client.SnoozeFor(r.config.Pause), errEndpointDown, err)
	case errors.Is(verdict, errThrottled):
		err = fmt.Errorf("%w: %w: %w", client.SnoozeFor(max(a.retryAfter, e.Backoff)), errThrottled, err)
	}
	log := r.config.Logger.With("execution", e.ID, "attempt", e.Attempt, "took", time.Since(began).Round(time.Millisecond))
	if err != nil {
		log.Warn("not delivered", "status", a.status, "error", err)
	} else {
		log.Info("delivered", "status", a.status)
	}
	return result, err
}

// maxProbePauses limits the snooze after a failed probe, in multiples of Config.Pause.
// It thereby also limits how many always-failing executions the relay can get past.
const maxProbePauses = 360

// afterProbe returns how long to snooze an execution whose probe failed. If the host
// received the request, the execution itself may be the problem, and as the oldest it
// would be picked for every following probe. The snooze therefore doubles with each
// attempt, but is capped at one pause more than the number of consecutive failed
// probes, which is enough for another execution to be tried.
func (r *Relay) afterProbe(e *client.Execution, a response) time.Duration {
	if !a.sent {
		return r.config.Pause
	}
	pauses := min(1<<min(e.Attempt, 16), r.failedProbes.Add(1)+1, maxProbePauses)
	return max(time.Duration(pauses)*r.config.Pause, a.retryAfter)
}

// post sends body with the given headers, signed as the message id, and reads the response.
func (r *Relay) post(ctx context.Context, id string, header http.Header, body []byte) response {
	ctx, cancel := context.WithTimeoutCause(ctx, r.config.Timeout, fmt.Errorf("timeout after %s: no complete response", r.config.Timeout))
	defer cancel()
	var connected, sent atomic.Bool
	ctx = httptrace.WithClientTrace(ctx, &httptrace.ClientTrace{
		GotConn:      func(httptrace.GotConnInfo) { connected.Store(true) },
		WroteHeaders: func() { sent.Store(true) },
	})
	req, err := http.NewRequestWithContext(ctx, http.MethodPost, r.url.String(), bytes.NewReader(body))
	if err != nil {
		return response{err: fmt.Errorf("make request: %w", err)}
	}
	req.Header = header
	keys, _ := r.secrets.current() // Err reports an unusable file
	sign(req.Header, append(keys, r.config.Secrets...), id, time.Now(), body)
	res, err := r.http.Do(req)
	if err != nil {
		// When its context ends, Do may return before another goroutine has written the request.
		return response{err: because(ctx, err), sent: sent.Load() || connected.Load() && ctx.Err() != nil}
	}
	defer res.Body.Close()
	if res.StatusCode == http.StatusSwitchingProtocols {
		// The body of such a response is the raw connection, which ignores ctx.
		return response{err: errors.New("unexpected response 101 Switching Protocols"), sent: true}
	}
	a := response{sent: true, status: res.StatusCode, text: res.Status, location: res.Header.Get("Location")}
	a.retryAfter, _ = retryAfter(res.Header, time.Now(), r.config.MaxRetryAfter)
	a.body, err = io.ReadAll(io.LimitReader(res.Body, client.MaxResult+1))
	// Only a successful response needs its whole body. For others the status is
	// enough.
	if err != nil && res.StatusCode < http.StatusMultipleChoices {
		a.err = fmt.Errorf("read response with status %d: %w", res.StatusCode, because(ctx, err))
	}
	return a
}

// because returns the cause of a failed request: the context's cause if it ended, or
// else err without the URL, which may contain a password.
func because(ctx context.Context, err error) error {
	if ctx.Err() != nil {
		return context.Cause(ctx)
	}
	var wrapped *url.Error
	if errors.As(err, &wrapped) {
		return wrapped.Err
	}
	return err
}
