package durable_test

import (
	"context"
	"log/slog"
	"strconv"
	"testing"
	"time"

	"github.com/carillon-scheduler/carillon/client"
	"github.com/carillon-scheduler/carillon/client/clienttest"
	"github.com/carillon-scheduler/carillon/client/durable"
)

// BenchmarkSequentialStep measures a step of a handler without branches, including its request to a server in the same process.
func BenchmarkSequentialStep(b *testing.B) {
	const stepsPerJob = 500
	server, left := clienttest.Start(b), b.N
	config := client.WorkerConfig{Queues: []string{"default"}, Concurrency: 1, Logger: slog.New(slog.DiscardHandler)}
	server.Work(config, func(ctx context.Context, _ *client.Execution) ([]byte, error) {
		for i := 0; i < stepsPerJob && left > 0; i, left = i+1, left-1 {
			if _, err := durable.Run(ctx, strconv.Itoa(i), returning(i)); err != nil {
				b.Error(err)
			}
		}
		return nil, nil
	})
	b.ReportAllocs()
	b.ResetTimer()
	for range (b.N + stepsPerJob - 1) / stepsPerJob {
		if _, err := server.Client().Create(b.Context(), client.Job{}); err != nil {
			b.Fatal(err)
		}
		server.Advance(time.Second)
	}
}
