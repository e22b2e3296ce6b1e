package client

import (
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"net"
	"net/http"
	"slices"
	"sync"
	"time"
)

// claimLoopMargin is how much longer than its calls may take the claim loop needs before it counts as stuck.
const claimLoopMargin = time.Minute

// healthTimeout limits each stage of a request to the health probe.
const healthTimeout = 10 * time.Second

var errNotRunning = errors.New("the worker is not running")

// Health returns why the worker cannot work, or nil. It fails while [Worker.Run] is not
// running, while the server refuses the worker, if the claim loop is stuck, if all slots are
// held by stuck handlers, and if [WorkerConfig.HealthCheck] does. It succeeds while the server
// is unreachable, while the worker is busy, and during a graceful stop.
//
// [WorkerConfig.HealthAddress] serves the result. Call Health to serve it yourself.
func (w *Worker) Health() error {
	runs := w.running.list()
	if len(runs) == 0 {
		return errNotRunning
	}
	for _, r := range runs {
		if err := r.health(); err != nil {
			return err
		}
	}
	if w.config.HealthCheck != nil {
		return w.config.HealthCheck()
	}
	return nil
}

func (r *run) health() error {
	if count := int(r.stuck.count.Load()); count >= r.worker.config.Concurrency {
		return fmt.Errorf("%w: all %d slots are held by handlers that ignore the end of their context", ErrWorkerStuck, count)
	}
	return r.claimLoop.err()
}

// claimLoopHealth is what the claim loop reports about itself. It is safe for concurrent use.
type claimLoopHealth struct {
	mu sync.Mutex
	// refusal is the server's reason for refusing the last claim, until one succeeds.
	refusal error
	// deadline is when the loop's current iteration should have ended. It is zero while the loop waits for a slot or for the gate.
	deadline time.Time
}

// expectWithin notes that the loop should call idle within a time.
func (h *claimLoopHealth) expectWithin(d time.Duration) { h.setDeadline(time.Now().Add(d)) }

func (h *claimLoopHealth) idle() { h.setDeadline(time.Time{}) }

func (h *claimLoopHealth) setDeadline(t time.Time) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.deadline = t
}

func (h *claimLoopHealth) setRefusal(err error) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.refusal = err
}

func (h *claimLoopHealth) err() error {
	h.mu.Lock()
	defer h.mu.Unlock()
	switch {
	case h.refusal != nil:
		return fmt.Errorf("the server refuses the worker's claims: %w", h.refusal)
	case !h.deadline.IsZero() && time.Now().After(h.deadline):
		return errors.New("the claim loop is stuck, for example in a logger that blocks")
	default:
		return nil
	}
}

// activeRuns holds the calls of Worker.Run that are in progress, which share the health probe. It is safe for concurrent use.
type activeRuns struct {
	// changing is held while a run joins or leaves, so that the address is free before it is used again.
	changing  sync.Mutex
	stopProbe func()

	mu   sync.Mutex
	runs map[*run]bool
}

func (a *activeRuns) list() []*run {
	a.mu.Lock()
	defer a.mu.Unlock()
	return slices.Collect(maps.Keys(a.runs))
}

// join adds a run. The first one starts the probe, if the worker has one.
func (a *activeRuns) join(r *run) error {
	a.changing.Lock()
	defer a.changing.Unlock()
	var listener net.Listener
	if address := r.worker.config.HealthAddress; address != "" && a.stopProbe == nil {
		var err error
		if listener, err = net.Listen("tcp", address); err != nil {
			return fmt.Errorf("serve the health probe: %w", err)
		}
	}
	a.mu.Lock()
	a.runs[r] = true
	a.mu.Unlock()
	if listener != nil {
		a.stopProbe = serveProbe(listener, r.worker.Health, r.log)
	}
	return nil
}

// leave removes a run. The last one stops the probe.
func (a *activeRuns) leave(r *run) {
	a.changing.Lock()
	defer a.changing.Unlock()
	if a.stopProbe != nil && len(a.list()) == 1 {
		a.stopProbe()
		a.stopProbe = nil
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	delete(a.runs, r)
}

// serveProbe serves GET /healthz until stop is called.
func serveProbe(listener net.Listener, health func() error, log *slog.Logger) (stop func()) {
	mux := http.NewServeMux()
	mux.HandleFunc("GET /healthz", func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("Cache-Control", "no-store")
		if err := health(); err != nil {
			http.Error(w, err.Error(), http.StatusServiceUnavailable)
			return
		}
		w.Header().Set("Content-Type", "text/plain; charset=utf-8")
		_, _ = w.Write([]byte("ok\n")) // the caller may have left
	})
	server := &http.Server{
		Handler: mux, ReadTimeout: healthTimeout, WriteTimeout: healthTimeout, MaxHeaderBytes: 16 << 10,
		ErrorLog: slog.NewLogLogger(log.Handler(), slog.LevelWarn),
	}
	var serving sync.WaitGroup
	serving.Go(func() {
		if err := server.Serve(listener); !errors.Is(err, http.ErrServerClosed) {
			log.Error("the health probe has stopped", "error", err)
		}
	})
	return func() {
		_ = server.Close() // it reports only a listener that is already closed
		serving.Wait()
	}
}
