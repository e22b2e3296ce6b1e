package client_test

import (
	"context"
	"errors"
	"testing"
	"time"

	"connectrpc.com/connect/v2"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/carillon-scheduler/carillon/client"
	"github.com/carillon-scheduler/carillon/node/faulty"
)

var ping = client.Kind[struct{}, struct{}]{Name: "ping"}

// workFor runs a worker whose handler takes the given time.
func workFor(t *testing.T, c *client.Client, takes time.Duration) (stop func()) {
	return work(t, c, client.WorkerConfig{}, func(context.Context, *client.Execution) ([]byte, error) {
		time.Sleep(takes)
		return nil, nil
	})
}

func TestCreateAndWaitTakesOneRequestForAQuickJob(t *testing.T) {
	for takes, wantWaits := range map[time.Duration]int{150 * time.Millisecond: 0, 251 * time.Millisecond: 1} {
		in(t, func(t *testing.T, s *faulty.Server, c *client.Client) {
			defer workFor(t, c, takes)()
			_, receipt, err := ping.CreateAndWait(t.Context(), c, struct{}{}, client.Job{})
			creates, waits := s.Calls("CreateJob"), s.Calls("WaitJob")
			if err != nil || receipt.ID == "" || creates != 1 || waits != wantWaits {
				t.Errorf("a job of %s: %d creates and %d waits gave %+v, %v", takes, creates, waits, receipt, err)
			}
		})
	}
}

func TestCreateAndWaitKeepsItsIdentityWhenAResponseIsLost(t *testing.T) {
	in(t, func(t *testing.T, s *faulty.Server, c *client.Client) {
		s.After(func(_ context.Context, call faulty.Call) error {
			if call.Method == "CreateJob" && call.N == 1 {
				return faulty.Fail(connect.CodeUnavailable, "lost")
			}
			return nil
		})
		defer workFor(t, c, time.Second)()
		_, _, err := ping.CreateAndWait(t.Context(), c, struct{}{}, client.Job{})
		if n := countJobs(t, c); err != nil || n != 1 || s.Calls("CreateJob") != 2 {
			t.Errorf("%d calls made %d jobs: %v", s.Calls("CreateJob"), n, err)
		}
	})
}

func TestCreateAndWaitReturnsTheReceiptWhenTheWaitFails(t *testing.T) {
	in(t, func(t *testing.T, s *faulty.Server, c *client.Client) {
		req, began := client.Job{ID: "a"}.Request(), time.Now()
		req.Wait = durationpb.New(5 * time.Minute)
		receipt, e, err := c.CreateAndWait(t.Context(), req)
		if receipt.GetId() != "a" || e == nil || !errors.Is(err, client.ErrNotFinished) || time.Since(began) != 5*time.Minute {
			t.Errorf("after %v: %v, %v, %v", time.Since(began), receipt, e, err)
		}

		s.Before(func(_ context.Context, call faulty.Call) error {
			if call.Method == "WaitJob" {
				return faulty.Fail(connect.CodePermissionDenied, "no")
			}
			return nil
		})
		receipt, _, err = c.CreateAndWait(t.Context(), req)
		failed, ok := errors.AsType[*client.Error](err)
		if receipt.GetId() != "a" || !ok || failed.CreatedNothing() {
			t.Errorf("a denied wait: %v, %#v", receipt, err)
		}
	})
}

func TestCreateAndWaitRefusesARecurringJob(t *testing.T) {
	in(t, func(t *testing.T, s *faulty.Server, c *client.Client) {
		_, _, err := ping.CreateAndWait(t.Context(), c, struct{}{}, client.Job{Schedule: client.Every(time.Hour)})
		if !errors.Is(err, client.ErrInvalid) || s.Calls("CreateJob") > 0 {
			t.Errorf("got %v after %d creates", err, s.Calls("CreateJob"))
		}
	})
}
