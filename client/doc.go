// Package client is the Go client library for Carillon, a distributed job scheduler.
// Producers create and manage jobs with a [Client], and a [Worker] runs them. The
// library talks to any node of a cluster, using Connect over HTTP/2 or HTTP/1.1.
//
// # Creating jobs
//
// A job has a schedule, a queue and a payload. Each time the schedule fires, the
// server enqueues an execution of the job for a worker to claim.
//
//	c, err := client.New("127.0.0.1:7070")
//	if err != nil {
//		return err
//	}
//	defer c.Close()
//
//	receipt, err := c.Create(ctx, client.Job{
//		Queue:    "mail",
//		Schedule: client.After(time.Hour),
//		Payload:  []byte(`{"to": "ada@example.com"}`),
//	})
//
// Use [After] or [At] for a job that runs once (After(0) enqueues it immediately),
// [Every] for a fixed interval, and [Cron] for cron expressions in a time zone. When
// [Client.Create] returns without an error, the job is stored durably.
//
// # Running jobs
//
// A worker claims executions from its queues, calls a [Handler] for each, renews their
// leases with heartbeats and reports the results.
//
//	w := client.NewWorker(c, client.WorkerConfig{Queues: []string{"mail"}},
//		func(ctx context.Context, e *client.Execution) ([]byte, error) {
//			return nil, sendMail(ctx, e.Payload)
//		})
//	err = w.Run(ctx) // blocks until ctx is cancelled
//
// Delivery is at least once: if a worker crashes, its executions are delivered again
// when their leases expire. Handlers should therefore be idempotent. [Execution.ID] is
// the same for every attempt and makes a good deduplication key.
//
// If a handler returns an error, the execution is retried with backoff according to
// the job's [RetryPolicy], and becomes a dead letter after the last attempt. A handler
// can change this with [NonRetryable], [RetryAfter], [SnoozeFor] or [Release].
//
// # Typed jobs
//
// A [Kind] declares a job's argument and result types once, for producers and workers.
// It builds on [Handle], which makes a handler with typed payloads, and [Mux], which
// routes several kinds of job in one queue.
//
// # Durable steps
//
// With package [github.com/carillon-scheduler/carillon/client/durable], a handler keeps
// the results of its steps, and sleeps or waits for signals and child jobs without
// holding a worker.
//
// # Retries and idempotency keys
//
// The client retries a call with exponential backoff while the cluster is unavailable,
// and fails over to the next address if it has several. It stops at the context's
// deadline, or after [DefaultTimeout] if there is none. Calls that change a job carry
// an idempotency key that stays the same across retries, so the change is applied only
// once. The key is random by default. Set [Job.IdempotencyKey] if your own program may
// repeat the call, for example after a crash.
//
// # Older servers
//
// The client needs a server of version 0.6.0 or later. It asks each node for its version
// once, and sends requests only to those that are new enough. If there is none, a call
// fails with [ErrServerTooOld]. The calls that inspect and operate the cluster and its
// regions also work with an older server, because an upgrade needs them.
//
// # TLS and credentials
//
// For a secured server, use an https address and pass a token:
//
//	c, err := client.New("https://carillon.example.com:7070",
//		client.WithTokenFile("/run/secrets/carillon-token"))
//
// [WithTLS] adds a private certificate authority or a client certificate. Calls fail
// with [ErrUnauthenticated] or [ErrPermissionDenied] and are not retried, except by a
// [Worker]. Without permission to read payloads, jobs and executions arrive with
// Redacted set and without payloads, headers, results and error text. Do not write such
// a job back with [Client.PutJob], which would erase those fields.
//
// # Errors
//
// Use [errors.Is] to compare an error with [ErrInvalid], [ErrNotFound],
// [ErrUnavailable] and the other sentinel errors. Use [errors.As] with an [*Error] for
// details, such as the invalid field.
//
// # Concurrency
//
// A Client is safe for concurrent use, and a program should share one. It starts
// goroutines only to send batched creates and to check the health of its
// nodes; [Client.Close] waits for them. A Worker's goroutines have all ended when
// [Worker.Run] returns.
//
// # Testing
//
// Package [github.com/carillon-scheduler/carillon/client/clienttest] runs a real
// server with a virtual clock inside a test.
package client
