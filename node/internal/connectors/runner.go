package connectors

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math"
	"os"
	"strings"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/carillon-scheduler/carillon/internal/api/connector"
	"github.com/carillon-scheduler/carillon/internal/base/panics"
	"github.com/carillon-scheduler/carillon/internal/base/truncate"
	"github.com/carillon-scheduler/carillon/node/internal/loop"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

const (
	// checkInterval is how often a connector's state is updated.
	checkInterval = time.Second
	// retryDelay is the time between a failed attempt and the next.
	retryDelay = 3 * time.Second
	// maxTimeToFail is the longest that an attempt is expected to need for repeating a failure, such as a connection timeout.
	maxTimeToFail   = 35 * time.Second
	maxProblemBytes = 1 << 10

	running = carillonv1.ConnectorState_CONNECTOR_STATE_RUNNING
	waiting = carillonv1.ConnectorState_CONNECTOR_STATE_WAITING
	failing = carillonv1.ConnectorState_CONNECTOR_STATE_FAILING
)

// runner starts, stops and restarts one connector. Other goroutines may read status and observed.
type runner struct {
	connector.Definition
	cfg      *Config
	env      connector.Env
	election *election
	// changed is called after a change of the state.
	changed func()

	status   atomic.Pointer[status]
	observed atomic.Pointer[observation]

	// attempt is nil while the connector is stopped.
	attempt *attempt
	failure failure
}

type status struct {
	state   carillonv1.ConnectorState
	problem string
	sinceMS int64
}

// observation holds the arguments of connector.Env.Observe.
type observation struct {
	problem func() error
	metrics []prometheus.Collector
}

// attempt is one call of Definition.Run.
type attempt struct {
	began  time.Time
	cancel context.CancelFunc
	result chan error
}

// failure is the end of the last attempt. It is reported until the next attempt has outlasted it, so that retries do not clear the alarm.
type failure struct {
	err   error
	ended time.Time
	took  time.Duration
}

// run returns when ctx has ended and the connector has drained.
func (r *runner) run(ctx context.Context) {
	defer r.stop()
	for loop.NextTick(ctx, checkInterval) {
		r.step(ctx)
	}
}

func (r *runner) step(ctx context.Context) {
	r.checkAttempt()
	unreadable, isReady := checkFiles(r.Files), r.cfg.Ready()
	switch {
	case r.cfg.Suspended() || r.yields():
		r.stop()
	case r.attempt == nil && isReady && unreadable == nil && time.Since(r.failure.ended) >= retryDelay:
		r.start(ctx)
	}
	switch problem := cmp.Or(unreadable, r.failure.err, r.reportedProblem()); {
	case problem != nil:
		r.setStatus(failing, summarize(problem))
	case r.attempt == nil || !isReady:
		r.setStatus(waiting, "")
	default:
		r.setStatus(running, "")
		if r.Exclusive {
			r.election.announce(r.ID(), r.status.Load().sinceMS)
		}
	}
}

// yields reports whether the connector is left to another node. One that fails keeps trying, which is how it notices its recovery.
func (r *runner) yields() bool {
	s, sinceMS := r.status.Load(), int64(math.MaxInt64)
	if s.state == running {
		sinceMS = s.sinceMS
	}
	return r.Exclusive && s.state != failing && r.election.hasSenior(r.ID(), sinceMS)
}

func (r *runner) start(ctx context.Context) {
	ctx, cancel := context.WithCancel(ctx)
	result, env := make(chan error, 1), r.env
	env.Observe = func(problem func() error, metrics ...prometheus.Collector) {
		r.observed.Store(&observation{problem, metrics})
	}
	r.attempt = &attempt{began: time.Now(), cancel: cancel, result: result}
	go func() {
		err := panics.Catch(env.Logger, func() error { return r.Run(ctx, env) })
		cancel()
		r.observed.Store(nil)
		result <- err
	}()
}

// checkAttempt records the failure of an attempt that has ended, or forgets the failure that it has outlasted.
func (r *runner) checkAttempt() {
	if r.attempt == nil {
		return
	}
	took := time.Since(r.attempt.began)
	select {
	case err := <-r.attempt.result:
		r.attempt, r.failure = nil, failure{cmp.Or(err, errors.New("it stopped unexpectedly")), time.Now(), took}
	default:
		if took > min(r.failure.took, maxTimeToFail)+checkInterval {
			r.failure = failure{}
		}
	}
}

func (r *runner) stop() {
	if r.attempt != nil {
		r.attempt.cancel()
		if err := <-r.attempt.result; err != nil {
			r.env.Logger.Warn("the connector did not stop cleanly", "error", err)
		}
	}
	r.attempt, r.failure = nil, failure{}
}

func (r *runner) reportedProblem() error {
	if o := r.observed.Load(); o != nil {
		return panics.Catch(r.env.Logger, o.problem)
	}
	return nil
}

func (r *runner) setStatus(state carillonv1.ConnectorState, problem string) {
	if old := r.status.Load(); old.state == state {
		r.status.Store(&status{state, problem, old.sinceMS})
		return
	}
	r.status.Store(&status{state, problem, r.cfg.NowMS()})
	if state == failing {
		r.env.Logger.Warn("the connector is failing, and keeps trying", "error", problem)
	} else {
		r.env.Logger.Info("the connector is " + stateNames[state])
	}
	r.changed()
}

// summarize returns the start of an error as one line of valid UTF-8, which protobuf requires.
func summarize(err error) string {
	text := strings.ToValidUTF8(string(truncate.First([]byte(err.Error()), maxProblemBytes)), "?")
	return strings.Join(strings.Fields(text), " ")
}

// checkFiles returns why one of the files cannot be read. It refuses a pipe, which only the first attempt could read.
func checkFiles(names []string) error {
	for _, name := range names {
		if info, err := os.Stat(name); err == nil && !info.Mode().IsRegular() {
			return fmt.Errorf("%s is not a regular file", name)
		}
		file, err := os.Open(name)
		if err != nil {
			return err
		}
		_ = file.Close() // nothing was written
	}
	return nil
}
