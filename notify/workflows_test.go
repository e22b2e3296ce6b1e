package notify

import (
	"context"
	"errors"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/carillon-scheduler/carillon/client"
	"github.com/carillon-scheduler/carillon/client/clienttest"
)

func TestAWorkflowIsReportedByItsRuns(t *testing.T) {
	s, server := clienttest.Start(t), startMailServer(t, Plaintext)
	var fixed atomic.Bool
	s.Work(client.WorkerConfig{Queues: []string{"default"}, Logger: quiet, CaptureLogs: true}, func(ctx context.Context, e *client.Execution) ([]byte, error) {
		if len(e.Payload) == 0 || fixed.Load() { // only the items have payloads
			return []byte("3"), nil
		}
		client.Logger(ctx).Warn("calling the bank")
		return nil, errors.New("declined")
	})
	steps := []client.Step{{Name: "list"}, {Name: "charge", After: []string{"list"}, ForEach: "list"}}
	create(t, s, client.Job{ID: "billing", Schedule: client.Every(time.Minute), Steps: steps})
	s.Advance(time.Minute)
	start(t, s, Config{Destination: server.email(t, EmailConfig{To: []string{"ops@example.com"}}), StateDir: t.TempDir()})
	if got := server.next(t); got.header.Get("Subject") != "[Carillon] Job billing failed" ||
		!strings.Contains(got.body, "Error: step charge failed for 3 of 3 items") || !strings.Contains(got.body, "calling the bank") {
		t.Errorf("the first email is %+v", got)
	}
	s.Advance(time.Minute) // list succeeds, and the run fails again
	fixed.Store(true)
	s.Advance(time.Minute)
	if got := server.next(t); got.header.Get("Subject") != "[Carillon] Job billing recovered after 2 failed runs" {
		t.Errorf("the second email is %+v", got)
	}
}
