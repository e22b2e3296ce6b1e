package client_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/carillon-scheduler/carillon/client"
	"github.com/carillon-scheduler/carillon/node/faulty"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// countingLogger returns a logger, and a function that counts the occurrences of a text in its output.
func countingLogger() (*slog.Logger, func(string) int) {
	var mu sync.Mutex
	var output bytes.Buffer
	return slog.New(slog.NewTextHandler(locked{&mu, &output}, nil)), func(text string) int {
		mu.Lock()
		defer mu.Unlock()
		return strings.Count(output.String(), text)
	}
}

func TestAWorkerEndsAtItsLimitOfStuckHandlers(t *testing.T) {
	for maxStuck, wantError := range map[int]error{2: client.ErrWorkerStuck, 0: nil, -1: nil} {
		in(t, func(t *testing.T, s *faulty.Server, c *client.Client) {
			logger, logged := countingLogger()
			unblock, ended := make(chan struct{}), make(chan error, 1)
			ctx, stop := context.WithCancel(t.Context())
			config := client.WorkerConfig{Queues: []string{"default"}, Concurrency: 3, MaxStuck: maxStuck, Logger: logger}
			go func() {
				ended <- client.NewWorker(c, config, func(ctx context.Context, e *client.Execution) ([]byte, error) {
					if e.JobID == "healthy" {
						<-client.Stopping(ctx)
					} else {
						<-unblock
					}
					return nil, nil
				}).Run(ctx)
			}()
			healthy := create(t, c, client.Job{ID: "healthy"})
			for i := range 3 {
				id := create(t, c, client.Job{ID: fmt.Sprint("hung-", i)})
				until(t, s, id, carillonv1.ExecutionState_EXECUTION_STATE_LEASED)
				if _, err := c.CancelExecution(t.Context(), &carillonv1.CancelExecutionRequest{Id: id}); err != nil {
					t.Fatal(err)
				}
				time.Sleep(5*time.Minute - time.Second)
				early := logged("keeps its slot")
				time.Sleep(time.Minute)
				if late := logged("keeps its slot"); early != i || late != i+1 {
					t.Errorf("handler %d: %d warnings before five minutes, and %d after", i, early, late)
				}
				if i == 0 {
					unblock <- struct{}{} // a handler that returns no longer counts
				}
			}
			if hasEnded := len(ended) == 1; hasEnded != (wantError != nil) {
				t.Errorf("MaxStuck %d: the worker has ended: %t", maxStuck, hasEnded)
			}
			close(unblock)
			stop()
			if err := <-ended; !errors.Is(err, wantError) {
				t.Errorf("MaxStuck %d: got %v, want %v", maxStuck, err, wantError)
			}
			until(t, s, healthy, succeeded)
		})
	}
}

func TestAHandlerThatGetsStuckDuringTheShutdownEndsTheWorker(t *testing.T) {
	in(t, func(t *testing.T, _ *faulty.Server, c *client.Client) {
		logger, _ := countingLogger()
		ctx, stop := context.WithCancel(t.Context())
		defer stop()
		create(t, c, client.Job{ID: "hung"})
		config := client.WorkerConfig{Queues: []string{"default"}, Concurrency: 1, Logger: logger}
		err := client.NewWorker(c, config, func(context.Context, *client.Execution) ([]byte, error) {
			stop()
			<-t.Context().Done()
			return nil, nil
		}).Run(ctx)
		if !errors.Is(err, client.ErrWorkerStuck) {
			t.Errorf("got %v, want ErrWorkerStuck", err)
		}
	})
}
