package bench

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"slices"
	"strings"
	"sync"
	"time"

	"connectrpc.com/connect/v2/connecthttp"
	"golang.org/x/sync/errgroup"
	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/carillon-scheduler/carillon/client"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
	"github.com/carillon-scheduler/carillon/proto/carillon/v1/carillonv1connect"
)

// goLeases is a worker's concurrency. It needs no prefetching, so the load is the same for the older server of a comparison.
const goLeases = 1000

// goWorkloads lists the workloads that support the Go client's worker.
var goWorkloads = []string{"due", "lateness", "burst"}

// goWorkers runs jobs as an application would, with one client.Worker in place of each claim loop. The handler records its
// execution in the ledger. Handlers do not see the results of completions, so those are intercepted from the server's responses.
type goWorkers struct {
	endpoint endpoint
	ledger   *ledger
	log      *slog.Logger
	body     jobBody
	// count is the number of workers.
	count int

	mu sync.Mutex
	// handled holds, by ID, the executions whose completion has not been accepted yet.
	handled map[string]delivery
	// fail ends the run with an error.
	fail context.CancelCauseFunc
}

// jobBody is what a handler does after it has recorded its execution.
type jobBody func(ctx context.Context, payload []byte) error

func doNothing(context.Context, []byte) error { return nil }

func newGoWorkers(e endpoint, l *ledger, log *slog.Logger) *goWorkers {
	return &goWorkers{endpoint: e, ledger: l, log: log, body: doNothing, count: claimLoops, handled: map[string]delivery{}}
}

// run works until ctx ends, which is not an error.
func (w *goWorkers) run(ctx context.Context) error {
	working, fail := context.WithCancelCause(ctx)
	defer fail(nil)
	w.fail = fail
	group, working := errgroup.WithContext(working)
	for i := range w.count {
		group.Go(func() error { return w.work(working, i) })
	}
	if err := group.Wait(); err != nil || ctx.Err() != nil {
		return err
	}
	return context.Cause(working)
}

// work runs one worker. Each prefers another node.
func (w *goWorkers) work(ctx context.Context, number int) error {
	transport := w.endpoint.newClientTransport()
	defer transport.CloseIdleConnections()
	at := number % len(w.endpoint.bases)
	bases := slices.Concat(w.endpoint.bases[at:], w.endpoint.bases[:at])
	c, err := client.New(strings.Join(bases, ","), client.WithTransport(&witness{next: w.endpoint.newCaller(transport), answered: w.completed}))
	if err != nil {
		return fmt.Errorf("create Go worker: %w", err)
	}
	defer c.Close()
	config := client.WorkerConfig{
		Queues: w.ledger.plan.queues, Name: fmt.Sprint("bench-", number), Concurrency: goLeases, Prefetch: -1, Logger: w.log,
	}
	return client.NewWorker(c, config, w.handle).Run(ctx)
}

func (w *goWorkers) handle(ctx context.Context, e *client.Execution) ([]byte, error) {
	got := w.ledger.receive(time.Now(), []*carillonv1.Lease{{
		ExecutionId: e.ID, JobId: e.JobID, Tenant: e.Tenant, Queue: e.Queue, Payload: e.Payload,
		Attempt: e.Attempt, FencingNumber: e.FencingNumber, NominalTime: timestamppb.New(e.NominalTime),
		LeaseLength: durationpb.New(e.Deadline().Sub(e.ReceivedTime)),
	}})
	w.mu.Lock()
	for _, d := range got {
		w.handled[e.ID] = d
	}
	w.mu.Unlock()
	return nil, w.body(ctx, e.Payload)
}

// completed records a completion response. It ignores executions that no handler saw, so the ledger reports them as missing.
func (w *goWorkers) completed(res *carillonv1.CompleteResponse) {
	done, results := make([]delivery, 0, len(res.GetResults())), make([]*carillonv1.CompleteResult, 0, len(res.GetResults()))
	w.mu.Lock()
	for _, result := range res.GetResults() {
		if d, ok := w.handled[result.GetExecutionId()]; ok {
			done, results = append(done, d), append(results, result)
			if result.GetError() == nil {
				delete(w.handled, result.GetExecutionId())
			}
		}
	}
	w.mu.Unlock()
	if _, err := w.ledger.complete(done, results); err != nil { // the worker does its own retries
		w.fail(err)
	}
}

// witness is an HTTP client that intercepts the server's responses to completions.
type witness struct {
	next     connecthttp.HTTPClient
	answered func(*carillonv1.CompleteResponse)
}

// Do implements connecthttp.HTTPClient.
func (w *witness) Do(req *http.Request) (*http.Response, error) {
	res, err := w.next.Do(req)
	completes := strings.HasSuffix(req.URL.Path, carillonv1connect.WorkerServiceCompleteProcedure) ||
		strings.HasSuffix(req.URL.Path, carillonv1connect.ExchangeServiceExchangeProcedure)
	if err != nil || res.StatusCode != http.StatusOK || !completes {
		return res, err
	}
	defer res.Body.Close()
	body, err := io.ReadAll(res.Body)
	if err != nil {
		return nil, fmt.Errorf("read completion response: %w", err)
	}
	var answer carillonv1.CompleteResponse // an ExchangeResponse has its results in the same field
	if err := answer.UnmarshalVT(body); err != nil {
		return nil, fmt.Errorf("decode completion response: %w", err)
	}
	w.answered(&answer)
	res.Body = io.NopCloser(bytes.NewReader(body))
	return res, nil
}
