package integration

import (
	"context"
	"fmt"
	"os"
	"sync"
	"testing"
	"time"

	"github.com/carillon-scheduler/carillon/client"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// benchmarkClient connects to the server or cluster at CARILLON_ADDR, and returns a new queue for one benchmark.
func benchmarkClient(b *testing.B) (c *client.Client, queue string) {
	addr := os.Getenv("CARILLON_ADDR")
	if addr == "" {
		b.Fatal("set CARILLON_ADDR to the addresses of a scratch server or cluster")
	}
	c, err := client.New(addr)
	if err != nil {
		b.Fatal(err)
	}
	b.Cleanup(func() { _ = c.Close() })
	return c, fmt.Sprint("bench-", time.Now().UnixNano())
}

func returnPayload(_ context.Context, e *client.Execution) ([]byte, error) { return e.Payload, nil }

func createAndWait(b *testing.B, c *client.Client, job *carillonv1.JobSpec) {
	receipt, err := c.CreateJob(b.Context(), job)
	if err != nil {
		b.Fatal(err)
	}
	e, err := c.WaitJob(b.Context(), &carillonv1.WaitJobRequest{Id: receipt.GetId()})
	if e.GetState() != carillonv1.ExecutionState_EXECUTION_STATE_SUCCEEDED {
		b.Fatalf("the job ended as %v: %v", e, err)
	}
}

// BenchmarkWorkflowFanOut compares the items of one run with plain jobs that were created beforehand. Run it with -benchtime 1x.
func BenchmarkWorkflowFanOut(b *testing.B) {
	const items, parallelism = 100_000, 1000
	b.Run("workflow", func(b *testing.B) {
		c, queue := benchmarkClient(b)
		workUntilCleanup(b, c, queue, parallelism, returnPayload)
		for b.Loop() {
			createAndWait(b, c, &carillonv1.JobSpec{Queue: queue, Payload: fmt.Append(nil, items), Steps: fanOutSteps(parallelism)})
		}
		b.ReportMetric(float64(b.N*items)/b.Elapsed().Seconds(), "jobs/s")
	})
	b.Run("plain", func(b *testing.B) {
		c, queue := benchmarkClient(b)
		for range b.N * items / parallelism {
			batch := &carillonv1.BatchCreateJobsRequest{}
			for i := range parallelism {
				batch.Items = append(batch.Items, &carillonv1.CreateJobRequest{Job: &carillonv1.JobSpec{Queue: queue, Payload: fmt.Append(nil, i)}})
			}
			results, err := c.BatchCreateJobs(b.Context(), batch)
			for i := 0; err == nil && i < len(results); i++ {
				err = results[i].Err
			}
			if err != nil {
				b.Fatal(err)
			}
		}
		var unstarted sync.WaitGroup
		unstarted.Add(b.N * items)
		b.ResetTimer()
		workUntilCleanup(b, c, queue, parallelism, func(_ context.Context, e *client.Execution) ([]byte, error) {
			unstarted.Done()
			return e.Payload, nil
		})
		unstarted.Wait()
		b.ReportMetric(float64(b.N*items)/b.Elapsed().Seconds(), "jobs/s")
	})
}

// BenchmarkWorkflowChain compares 100 consecutive steps with a client that waits for each job and then creates the next.
func BenchmarkWorkflowChain(b *testing.B) {
	c, queue := benchmarkClient(b)
	workUntilCleanup(b, c, queue, 10, returnPayload)
	steps := []*carillonv1.Step{{Name: "0"}}
	for i := 1; i < 100; i++ {
		steps = append(steps, &carillonv1.Step{Name: fmt.Sprint(i), After: []string{fmt.Sprint(i - 1)}})
	}
	b.Run("workflow", func(b *testing.B) {
		for b.Loop() {
			createAndWait(b, c, &carillonv1.JobSpec{Queue: queue, Steps: steps})
		}
	})
	b.Run("client", func(b *testing.B) {
		for b.Loop() {
			for range steps {
				createAndWait(b, c, &carillonv1.JobSpec{Queue: queue})
			}
		}
	})
}
