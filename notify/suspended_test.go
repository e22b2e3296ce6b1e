package notify

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/carillon-scheduler/carillon/client"
	"github.com/carillon-scheduler/carillon/client/clienttest"
	"github.com/carillon-scheduler/carillon/client/durable"
)

func TestASuspendedJobIsNotReported(t *testing.T) {
	s, server := clienttest.Start(t), startMailServer(t, Plaintext)
	s.Work(client.WorkerConfig{Queues: []string{"default"}, Logger: quiet}, func(ctx context.Context, e *client.Execution) ([]byte, error) {
		if e.JobID != "order-42" {
			return nil, errors.New("no courier")
		}
		if err := durable.Sleep(ctx, "settle", time.Minute); err != nil {
			return nil, err
		}
		if _, _, err := durable.Wait[bool](ctx, "approved", time.Minute); err != nil {
			return nil, err
		}
		if _, err := durable.StartJob[int](ctx, "ship", client.Job{Retry: &client.RetryPolicy{MaxAttempts: 1}}); err != nil {
			return nil, err
		}
		return nil, durable.Sleep(ctx, "deliver", time.Hour)
	})
	create(t, s, client.Job{ID: "order-42", StartDeadline: 10 * time.Second})
	s.Advance(3 * time.Minute)

	// The child fails in its parent's shard after the sleep and the timeout, so a report of those would come first.
	start(t, s, Config{Destination: server.email(t, EmailConfig{To: []string{"ops@example.com"}}), StateDir: t.TempDir()})
	if got := server.next(t); got.header.Get("Subject") != "[Carillon] Job order-42 / ship failed" {
		t.Errorf("the first email is %+v", got)
	}
}
