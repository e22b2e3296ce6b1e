package clienttest_test

import (
	"testing"
	"time"

	"github.com/carillon-scheduler/carillon/client"
	"github.com/carillon-scheduler/carillon/client/clienttest"
	"github.com/carillon-scheduler/carillon/internal/api/jobid"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

func TestBatchesGetAscendingIDsThatAnotherClientCanRepeat(t *testing.T) {
	srv := clienttest.Start(t)
	send := func(c *client.Client, req *carillonv1.BatchCreateJobsRequest) []client.CreateResult {
		results, err := c.BatchCreateJobs(t.Context(), req)
		if err != nil || results[0].Err != nil || results[1].Err != nil {
			t.Fatal(results, err)
		}
		return results
	}
	job, other := &carillonv1.JobSpec{Schedule: client.After(time.Hour)}, srv.NewClient()
	for batch := range 2 {
		req := &carillonv1.BatchCreateJobsRequest{Items: []*carillonv1.CreateJobRequest{{Job: job}, {Job: job}}}
		first := send(srv.Client(), req)
		for i, again := range send(other, req) {
			if first[i].Existed || !again.Existed || again.Receipt.ID != first[i].Receipt.ID {
				t.Errorf("batch %d created %+v, and its repetition %+v", batch, first[i], again)
			}
		}
		a, b := first[0].Receipt.ID, first[1].Receipt.ID
		if isOrdered := len(a) == jobid.Len && a < b; !isOrdered {
			t.Errorf("batch %d has the ids %q and %q", batch, a, b)
		}
	}
}
