//go:build sdks

package sdk

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"os/signal"
	"strconv"
	"strings"
	"syscall"
	"time"

	"github.com/carillon-scheduler/carillon/client"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

var stepKind = client.Kind[step, stepResult]{Name: "step"}

// goProgram is the Go SDK's program. See process_test.go for its interface.
func goProgram(args []string) error {
	c, err := client.New(os.Getenv("CARILLON_ADDR"), client.WithTimeout(hangTimeout))
	if err != nil {
		return err
	}
	defer c.Close()
	switch command, queue := args[0], args[1]; command {
	case "work":
		concurrency, err := strconv.Atoi(args[2])
		if err != nil {
			return err
		}
		grace, err := time.ParseDuration(args[3] + "s")
		if err != nil {
			return err
		}
		return workUntilSignal(c, client.WorkerConfig{Queues: []string{queue}, Concurrency: concurrency, Grace: grace, CaptureLogs: len(args) > 4})
	case "enqueue":
		return produceSteps(c, queue, enqueueEach)
	case "enqueue-batch":
		return produceSteps(c, queue, enqueueBatch)
	default:
		return fmt.Errorf("unknown command %q", command)
	}
}

func report(e event) { _ = json.NewEncoder(os.Stdout).Encode(e) }

func workUntilSignal(c *client.Client, config client.WorkerConfig) error {
	signals, hurry := make(chan os.Signal, 2), make(chan struct{})
	signal.Notify(signals, syscall.SIGTERM, syscall.SIGINT)
	ctx, stop := context.WithCancel(context.Background())
	defer stop()
	go func() { // ends with the process
		<-signals
		stop()
		report(event{Type: "stopping"})
		<-signals
		close(hurry)
	}()
	config.Hurry = hurry
	handlers := map[string]client.Handler{}
	stepKind.Register(handlers, runStep)
	scriptKind.Register(handlers, runScript)
	handlers["faulty"] = client.Handle(func(ctx context.Context, e *client.Execution, f faulty) (any, error) { return runFaulty(ctx, c, e, f) })
	handlers["list"] = client.Handle(listAccounts)
	return client.NewWorker(c, config, client.Mux(handlers)).Run(ctx)
}

var reasons = map[error]string{
	client.ErrLeaseLost: "lost", client.ErrCancelled: "cancelled", client.ErrAttemptTimeout: "timeout", client.ErrShutdown: "shutdown",
}

func runStep(ctx context.Context, e *client.Execution, s step) (stepResult, error) {
	report(event{Type: "started", Name: s.Name, Attempt: e.Attempt})
	if err := passGate(ctx, s.Gate); err != nil {
		report(event{Type: "interrupted", Name: s.Name, Attempt: e.Attempt, Reason: reasons[err]})
		if !s.IgnoreInterruption {
			return stepResult{}, err
		}
	}
	report(event{Type: "returned", Name: s.Name, Attempt: e.Attempt})
	return stepResult{"go", e.Attempt, strings.Repeat(s.Text, s.Repeat)}, nil
}

func runFaulty(ctx context.Context, c *client.Client, e *client.Execution, f faulty) (any, error) {
	report(event{Type: "started", Name: f.Name, Attempt: e.Attempt})
	switch f.Action {
	case "block":
		return nil, passGate(context.Background(), f.Target)
	case "hang":
		select {}
	case "subprocess":
		return nil, exec.Command("sh", "-c", f.Target).Run()
	case "unencodable":
		return make(chan int), nil
	case "throw":
		explode()
	}
	return stepKind.Wait(ctx, c, client.Receipt{ID: f.Target})
}

func explode() { panic("broken") }

func passGate(ctx context.Context, path string) error {
	for path != "" {
		if _, err := os.Stat(path); err == nil {
			break
		}
		select {
		case <-ctx.Done():
			return context.Cause(ctx)
		case <-time.After(25 * time.Millisecond):
		}
	}
	return nil
}

func produceSteps(c *client.Client, queue string, enqueue func(*client.Client, client.Job, []step) ([]client.Receipt, error)) error {
	var steps []step
	if err := json.NewDecoder(os.Stdin).Decode(&steps); err != nil {
		return err
	}
	receipts, err := enqueue(c, client.Job{Queue: queue}, steps)
	if err != nil {
		return err
	}
	for i, receipt := range receipts {
		report(event{Type: "enqueued", Name: steps[i].Name, JobID: receipt.ID})
	}
	for i, receipt := range receipts {
		switch result, err := stepKind.Wait(context.Background(), c, receipt); {
		case errors.Is(err, client.ErrResultTruncated):
			report(event{Type: "truncated", Name: steps[i].Name})
		case err != nil:
			return err
		default:
			report(event{Type: "result", Name: steps[i].Name, Result: result})
		}
	}
	return nil
}

func enqueueEach(c *client.Client, options client.Job, steps []step) (receipts []client.Receipt, err error) {
	for _, s := range steps {
		receipt, err := stepKind.Create(context.Background(), c, s, options)
		if err != nil {
			return nil, err
		}
		receipts = append(receipts, receipt)
	}
	return receipts, nil
}

func enqueueBatch(c *client.Client, options client.Job, steps []step) (receipts []client.Receipt, err error) {
	req := &carillonv1.BatchCreateJobsRequest{}
	for _, s := range steps {
		job, err := stepKind.Job(s, options)
		if err != nil {
			return nil, err
		}
		req.Items = append(req.Items, job.Request())
	}
	results, err := c.BatchCreateJobs(context.Background(), req)
	for _, result := range results {
		receipts, err = append(receipts, result.Receipt), errors.Join(err, result.Err)
	}
	return receipts, err
}
