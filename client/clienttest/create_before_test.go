package clienttest_test

import (
	"errors"
	"io"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/carillon-scheduler/carillon/client"
	"github.com/carillon-scheduler/carillon/client/clienttest"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

func TestACreateAfterItsDeadlineGetsOnlyAnEarlierReceipt(t *testing.T) {
	srv := clienttest.Start(t)
	c, deadline := srv.Client(), srv.Now().Add(time.Hour)
	first := client.Job{IdempotencyKey: "first", CreateBefore: deadline}
	second := client.Job{IdempotencyKey: "second", CreateBefore: deadline}
	receipt, err := c.Create(t.Context(), first)
	if err != nil {
		t.Fatal(err)
	}
	srv.Advance(time.Hour)

	if _, err := c.Create(t.Context(), second); !errors.Is(err, client.ErrCreateDeadline) || !errors.Is(err, client.ErrFailedPrecondition) {
		t.Errorf("a late create returned %v", err)
	}
	results, err := c.BatchCreateJobs(t.Context(), &carillonv1.BatchCreateJobsRequest{
		Items: []*carillonv1.CreateJobRequest{first.Request(), second.Request()},
	})
	if err != nil || results[0].Receipt != receipt || !errors.Is(results[1].Err, client.ErrCreateDeadline) {
		t.Errorf("a late batch returned %+v, %v", results, err)
	}

	res, err := http.Post("http://"+srv.Addr+"/v1/jobs?createBefore="+deadline.UTC().Format(time.RFC3339), "application/json", strings.NewReader("{}"))
	if err != nil {
		t.Fatal(err)
	}
	defer http.DefaultClient.CloseIdleConnections()
	defer res.Body.Close()
	if body, _ := io.ReadAll(res.Body); res.StatusCode != http.StatusPreconditionFailed || !strings.Contains(string(body), `"create_before"`) {
		t.Errorf("a late REST create returned %s: %s", res.Status, body)
	}

	if _, err := c.CreateQueue(t.Context(), &carillonv1.CreateQueueRequest{Queue: &carillonv1.Queue{Name: "old", Draining: true}}); err != nil {
		t.Fatal(err)
	}
	_, err = c.Create(t.Context(), client.Job{Queue: "old", CreateBefore: deadline.Add(time.Hour)})
	if !errors.Is(err, client.ErrFailedPrecondition) || errors.Is(err, client.ErrCreateDeadline) {
		t.Errorf("a timely create in a draining queue returned %v", err)
	}
}
