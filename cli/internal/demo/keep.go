package demo

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"math/rand/v2"
	"sync"
	"time"

	"github.com/urfave/cli/v2"

	"github.com/carillon-scheduler/carillon/cli/internal/connection"
	"github.com/carillon-scheduler/carillon/cli/internal/output"
	"github.com/carillon-scheduler/carillon/cli/internal/serve"
	"github.com/carillon-scheduler/carillon/client"
)

// keepDemo fills the demo's server with example data and keeps it busy until ctx ends, which is not an error.
func keepDemo(ctx context.Context, c *cli.Context, program string, server *serve.Child, api *client.Client) error {
	if err := createExamples(ctx, api, time.Now()); err != nil {
		if ctx.Err() != nil {
			return nil
		}
		return fmt.Errorf("create the example data: %w", err)
	}
	running, stop := context.WithCancelCause(ctx)
	var parts sync.WaitGroup
	defer parts.Wait()
	defer stop(nil)
	for _, config := range exampleWorkers() {
		// Failures are the point of the examples, and a visitor may cancel any execution, so nothing is logged.
		config.Logger, config.Grace = slog.New(slog.DiscardHandler), -1
		parts.Go(func() { stop(client.NewWorker(api, config, runExample).Run(running)) })
	}
	parts.Go(func() { submitExamples(running, api, c.App.ErrWriter) })
	fmt.Fprintf(c.App.Writer, "\nThe server keeps running with example tenants, queues, jobs and workers.\n"+
		"  Web console:   %s\n  Command line:  %s jobs list --addr %s\nPress Ctrl-C to stop it and delete its data.\n",
		server.ConsoleURL(), output.ShellWords(program), server.Addr)
	select {
	case <-server.Exited:
		return errors.Join(fmt.Errorf("the server exited\n%s", server.LogTail()), server.Wait())
	case <-running.Done():
	}
	if ctx.Err() != nil {
		return nil
	}
	return fmt.Errorf("run the example workers: %w", context.Cause(running))
}

func exampleWorkers() []client.WorkerConfig {
	return []client.WorkerConfig{
		{Name: "mailer-1", Queues: []string{"mail"}, Concurrency: 4},
		{Name: "mailer-2", Queues: []string{"mail", "webhooks"}, Concurrency: 4},
		{Name: "billing-1", Queues: []string{"billing"}, Concurrency: 2},
		{Name: "batch-1", Queues: []string{"reports", "maintenance"}, Concurrency: 6, Lease: 6 * time.Second},
	}
}

// submitExamples creates a job about twice a second until ctx ends. The rate rises and falls, so that charts have a shape.
func submitExamples(ctx context.Context, api *client.Client, stderr io.Writer) {
	var reported time.Time
	for n := 0; ; n++ {
		pause := 200*time.Millisecond + rand.N(time.Duration(1+n/40%4)*300*time.Millisecond)
		if connection.Sleep(ctx, pause) != nil {
			return
		}
		job := exampleOneShot(n, exampleLiveIDs+n)
		job.Retention = time.Hour
		// A visitor may drain a queue or set a quota, so a failure does not end the demo.
		if _, err := api.Create(ctx, job); err != nil && ctx.Err() == nil && time.Since(reported) >= time.Minute {
			reported = time.Now()
			fmt.Fprintf(stderr, "An example job was not created (reported at most once a minute): %v\n", err)
		}
	}
}

// exampleTask is the payload of an example job. It tells runExample how to behave.
type exampleTask struct {
	Customer string `json:"customer,omitempty"`
	// Seconds is the duration of a long task, which reports its progress every second.
	Seconds int `json:"seconds,omitempty"`
	// Error is the message of the first Failures attempts. If Failures is 0, the error is permanent.
	Error    string `json:"simulatedError,omitempty"`
	Failures uint32 `json:"simulatedFailures,omitempty"`
	// Items makes the result a list of that many tasks, for the next step of a workflow.
	Items uint8 `json:"items,omitempty"`
}

type exampleResult struct {
	Records int `json:"records"`
}

// runExample is the handler of all example workers. It only sleeps. It also accepts jobs that a visitor creates.
func runExample(ctx context.Context, e *client.Execution) ([]byte, error) {
	var task exampleTask
	if json.Unmarshal(e.Payload, &task) != nil {
		task = exampleTask{}
	}
	for step := range task.Seconds {
		if err := e.SetProgress(fmt.Appendf(nil, `{"step":%d,"of":%d}`, step+1, task.Seconds)); err != nil {
			return nil, err
		}
		if err := connection.Sleep(ctx, time.Second); err != nil {
			return nil, err
		}
	}
	if err := connection.Sleep(ctx, 20*time.Millisecond+rand.N(300*time.Millisecond)); err != nil {
		return nil, err
	}
	switch {
	case task.Error != "" && task.Failures == 0:
		return nil, client.NonRetryable(errors.New(task.Error))
	case task.Error != "" && e.Attempt <= task.Failures:
		return nil, errors.New(task.Error)
	case task.Items > 0:
		items := make([]exampleTask, task.Items)
		for n := range items {
			items[n] = exampleTask{Customer: exampleCustomer(n), Seconds: 3}
		}
		return json.Marshal(items)
	}
	return json.Marshal(exampleResult{Records: 1 + rand.N(1+200*task.Seconds)})
}
