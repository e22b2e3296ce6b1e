package client_test

import (
	"context"
	"errors"
	"fmt"
	"log"
	"strings"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/carillon-scheduler/carillon/client"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// Creating the same job twice returns the same receipt. Creating a different job with
// the same id fails, and the error names the fields that differ.
func ExampleClient_Create() {
	server := startServer()
	defer server.Close()
	c, err := client.New(server.Addr) // such as "127.0.0.1:7070"
	if err != nil {
		log.Fatal(err)
	}
	defer c.Close()

	ctx := context.Background()
	job := client.Job{ID: "welcome-ada", Queue: "mail", Schedule: client.After(time.Hour), Payload: []byte("hello Ada")}
	first, err := c.Create(ctx, job)
	if err != nil {
		log.Fatal(err)
	}
	again, err := c.Create(ctx, job)
	if err != nil {
		log.Fatal(err)
	}
	fmt.Println("the same receipt:", first == again)

	job.Payload = []byte("hello Eve")
	_, err = c.Create(ctx, job)
	var failed *client.Error
	if errors.Is(err, client.ErrAlreadyExists) && errors.As(err, &failed) {
		fmt.Println("it differs in:", failed.Fields)
	}
	// Output:
	// the same receipt: true
	// it differs in: [payload]
}

// A worker runs until its context is cancelled. Here the first attempt fails and is
// retried.
func ExampleWorker() {
	server := startServer()
	defer server.Close()
	c, err := client.New(server.Addr) // such as "127.0.0.1:7070"
	if err != nil {
		log.Fatal(err)
	}
	defer c.Close()
	_, err = c.Create(context.Background(), client.Job{ID: "greeting", Queue: "mail", Schedule: client.After(0)})
	if err != nil {
		log.Fatal(err)
	}

	// In a program: signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM).
	ctx, stop := context.WithCancel(context.Background())
	w := client.NewWorker(c, client.WorkerConfig{Queues: []string{"mail"}, Concurrency: 50},
		func(_ context.Context, e *client.Execution) ([]byte, error) {
			fmt.Printf("%s, attempt %d\n", e.JobID, e.Attempt)
			if e.Attempt == 1 {
				return nil, client.RetryAfter(errors.New("the mail server is busy"), 10*time.Millisecond)
			}
			stop()
			return []byte("sent"), nil
		})
	if err := w.Run(ctx); err != nil {
		log.Fatal(err)
	}
	// Output:
	// greeting, attempt 1
	// greeting, attempt 2
}

// Handle decodes the payload and encodes the result. Mux lets several kinds of job
// share a queue, and a middleware prints each outcome.
func ExampleHandle() {
	type Mail struct {
		To string `json:"to"`
	}
	type Receipt struct {
		Parts int `json:"parts"`
	}
	server := startServer()
	defer server.Close()
	c, err := client.New(server.Addr) // such as "127.0.0.1:7070"
	if err != nil {
		log.Fatal(err)
	}
	defer c.Close()
	ctx, stop := context.WithCancel(context.Background())
	for _, job := range []client.Job{
		{ID: "welcome-ada", Headers: map[string]string{client.HandlerHeader: "welcome"}, Payload: []byte(`{"to": "ada@example.com"}`)},
		{ID: "welcome-bob", Headers: map[string]string{client.HandlerHeader: "welcome"}, Payload: []byte(`{"to": 7}`)},
	} {
		job.Queue, job.Schedule = "mail", client.After(0)
		if _, err := c.Create(ctx, job); err != nil {
			log.Fatal(err)
		}
	}

	welcome := client.Handle(func(_ context.Context, e *client.Execution, mail Mail) (Receipt, error) {
		return Receipt{Parts: len(strings.Split(mail.To, "@"))}, nil
	})
	printOutcome := func(next client.Handler) client.Handler {
		ended := 0
		return func(ctx context.Context, e *client.Execution) ([]byte, error) {
			result, err := next(ctx, e)
			fmt.Printf("%s: result %s, error %v\n", e.JobID, result, err)
			if ended++; ended == 2 {
				stop()
			}
			return result, err
		}
	}
	w := client.NewWorker(c, client.WorkerConfig{
		Queues: []string{"mail"}, Concurrency: 1, Middleware: []client.Middleware{printOutcome},
	}, client.Mux(map[string]client.Handler{"welcome": welcome}))
	if err := w.Run(ctx); err != nil {
		log.Fatal(err)
	}
	// Output:
	// welcome-ada: result {"parts":2}, error <nil>
	// welcome-bob: result , error decode payload as client_test.Mail: json: cannot unmarshal number into Go struct field Mail.to of type string
}

// A handler saves its progress, so that a retry resumes where the failed attempt
// stopped.
func ExampleCheckpoint() {
	server := startServer()
	defer server.Close()
	c, err := client.New(server.Addr) // such as "127.0.0.1:7070"
	if err != nil {
		log.Fatal(err)
	}
	defer c.Close()
	ctx, stop := context.WithCancel(context.Background())
	if _, err := c.Create(ctx, client.Job{ID: "import", Schedule: client.After(0)}); err != nil {
		log.Fatal(err)
	}
	rows := []string{"ada", "bob", "eve"}
	w := client.NewWorker(c, client.WorkerConfig{Queues: []string{"default"}},
		func(_ context.Context, e *client.Execution) ([]byte, error) {
			done, save, err := client.Checkpoint[int](e)
			if err != nil {
				return nil, err
			}
			for i, row := range rows[done:] {
				fmt.Printf("attempt %d imports %s\n", e.Attempt, row)
				if err := save(done + i + 1); err != nil {
					return nil, err
				}
				if row == "bob" {
					return nil, client.RetryAfter(errors.New("the database is unavailable"), 10*time.Millisecond)
				}
			}
			stop()
			return nil, nil
		})
	if err := w.Run(ctx); err != nil {
		log.Fatal(err)
	}
	// Output:
	// attempt 1 imports ada
	// attempt 1 imports bob
	// attempt 2 imports eve
}

// ListJobs returns an iterator that fetches pages as the loop needs them.
func ExampleClient_ListJobs() {
	server := startServer()
	defer server.Close()
	c, err := client.New(server.Addr) // such as "127.0.0.1:7070"
	if err != nil {
		log.Fatal(err)
	}
	defer c.Close()
	ctx := context.Background()
	for _, id := range []string{"report-eu", "report-us", "backup"} {
		if _, err := c.Create(ctx, client.Job{ID: id, Schedule: client.Every(24 * time.Hour)}); err != nil {
			log.Fatal(err)
		}
	}
	for job, err := range c.ListJobs(ctx, &carillonv1.ListJobsRequest{IdPrefix: "report-"}) {
		if err != nil {
			log.Fatal(err)
		}
		fmt.Println(job.GetId(), job.GetState())
	}
	// Output:
	// report-eu JOB_STATE_ACTIVE
	// report-us JOB_STATE_ACTIVE
}

// A cron job fires by the local time in its time zone. On 8 March 2026, daylight
// saving time skips 02:30 in New York; a preview shows the effect before the job is
// created.
func ExampleCron() {
	server := startServer()
	defer server.Close()
	c, err := client.New(server.Addr) // such as "127.0.0.1:7070"
	if err != nil {
		log.Fatal(err)
	}
	defer c.Close()
	ctx := context.Background()
	schedule := client.Cron("America/New_York", "30 2 * * *")
	schedule.GetCron().Gap = carillonv1.Gap_GAP_SKIP
	preview, err := c.PreviewSchedule(ctx, &carillonv1.PreviewScheduleRequest{
		Schedule: schedule, Count: 2, After: timestamppb.New(time.Date(2026, 3, 7, 0, 0, 0, 0, time.UTC)),
	})
	if err != nil {
		log.Fatal(err)
	}
	for _, t := range preview.GetTimes() {
		fmt.Println(t.GetLocal(), t.GetVerdict())
	}
	_, err = c.Create(ctx, client.Job{ID: "nightly", Schedule: schedule, Overlap: carillonv1.Overlap_OVERLAP_SKIP})
	if err != nil {
		log.Fatal(err)
	}
	_, err = c.Create(ctx, client.Job{Schedule: client.Cron("", "0 0 31 2 *")})
	fmt.Println("rejected:", errors.Is(err, client.ErrInvalid))
	// Output:
	// 2026-03-07T02:30:00-05:00 PREVIEW_VERDICT_FIRES
	// 2026-03-08T03:00:00-04:00 PREVIEW_VERDICT_SKIPPED_GAP
	// 2026-03-09T02:30:00-04:00 PREVIEW_VERDICT_FIRES
	// rejected: true
}

// This example enqueues a job and runs it with a worker.
func Example() {
	server := startServer()
	defer server.Close()
	c, err := client.New(server.Addr) // such as "127.0.0.1:7070"
	if err != nil {
		log.Fatal(err)
	}
	defer c.Close()
	ctx, stop := context.WithCancel(context.Background())
	defer stop()

	_, err = c.Create(ctx, client.Job{Queue: "mail", Schedule: client.After(0), Payload: []byte("ada@example.com")})
	if err != nil {
		log.Fatal(err)
	}

	w := client.NewWorker(c, client.WorkerConfig{Queues: []string{"mail"}},
		func(_ context.Context, e *client.Execution) ([]byte, error) {
			fmt.Printf("sending mail to %s\n", e.Payload)
			stop() // A real worker keeps running.
			return nil, nil
		})
	if err := w.Run(ctx); err != nil {
		log.Fatal(err)
	}
	// Output: sending mail to ada@example.com
}

// An idempotency key derived from your own data makes it safe to repeat a create, for
// example when the program crashed before it could record the receipt.
func ExampleClient_Create_idempotencyKey() {
	server := startServer()
	defer server.Close()
	c, err := client.New(server.Addr) // such as "127.0.0.1:7070"
	if err != nil {
		log.Fatal(err)
	}
	defer c.Close()
	ctx := context.Background()

	job := client.Job{Queue: "invoices", Schedule: client.After(time.Hour), IdempotencyKey: "invoice-for-order-1042"}
	first, err := c.Create(ctx, job)
	if err != nil {
		log.Fatal(err)
	}
	second, err := c.Create(ctx, job)
	if err != nil {
		log.Fatal(err)
	}
	fmt.Println("same job:", first.ID == second.ID)
	// Output: same job: true
}

// The handler's error decides what happens next. An ordinary error is retried according
// to the job's retry policy, and a NonRetryable error makes a dead letter immediately.
func ExampleRetryPolicy() {
	server := startServer()
	defer server.Close()
	c, err := client.New(server.Addr) // such as "127.0.0.1:7070"
	if err != nil {
		log.Fatal(err)
	}
	defer c.Close()
	ctx, stop := context.WithCancel(context.Background())
	defer stop()

	_, err = c.Create(ctx, client.Job{
		Queue:    "payments",
		Schedule: client.After(0),
		Retry:    &client.RetryPolicy{MaxAttempts: 10, FirstDelay: durationpb.New(10 * time.Millisecond)},
	})
	if err != nil {
		log.Fatal(err)
	}

	w := client.NewWorker(c, client.WorkerConfig{Queues: []string{"payments"}},
		func(_ context.Context, e *client.Execution) ([]byte, error) {
			fmt.Printf("attempt %d of %d\n", e.Attempt, e.MaxAttempts)
			if e.Attempt == 1 {
				return nil, errors.New("the bank timed out")
			}
			stop()
			return nil, client.NonRetryable(errors.New("the card has expired"))
		})
	if err := w.Run(ctx); err != nil {
		log.Fatal(err)
	}
	// Output:
	// attempt 1 of 10
	// attempt 2 of 10
}

// Use errors.Is for the kind of an error and errors.As for its details.
func ExampleError() {
	server := startServer()
	defer server.Close()
	c, err := client.New(server.Addr) // such as "127.0.0.1:7070"
	if err != nil {
		log.Fatal(err)
	}
	defer c.Close()

	_, err = c.Create(context.Background(), client.Job{Queue: "not a name"})
	var details *client.Error
	switch {
	case errors.Is(err, client.ErrInvalid) && errors.As(err, &details):
		for _, v := range details.Violations {
			fmt.Println("invalid field:", v.Field)
		}
	case errors.Is(err, client.ErrUnavailable), errors.Is(err, context.DeadlineExceeded):
		fmt.Println("the job may exist; repeat the call with the same id or idempotency key")
	case err != nil:
		log.Fatal(err)
	}
	// Output: invalid field: job.queue
}
