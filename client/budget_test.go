package client_test

import (
	"context"
	"errors"
	"net"
	"net/http"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"connectrpc.com/connect/v2"

	"github.com/carillon-scheduler/carillon/client"
	"github.com/carillon-scheduler/carillon/node/faulty"
)

// lateServer refuses connections until it starts.
type lateServer struct {
	*faulty.Server
	starts time.Time
}

func (s *lateServer) Do(req *http.Request) (*http.Response, error) {
	if time.Now().Before(s.starts) {
		return nil, &net.OpError{Op: "dial", Err: syscall.ECONNREFUSED}
	}
	return s.Server.Do(req)
}

func TestCallsWaitForALeaderUntilTheirTimeout(t *testing.T) {
	const outage = client.DefaultTimeout - time.Second
	for name, test := range map[string]struct {
		// refusal is the response during the outage; nil means that nothing listens.
		refusal error
		options []client.Option
	}{
		"nodes not started": {},
		"no leader":         {refusal: faulty.Fail(connect.CodeUnavailable, "no leader", hint(100*time.Millisecond))},
		"leader lost":       {refusal: faulty.Fail(connect.CodeUnavailable, "it may have been applied")},
		"no leader, unmerged": {
			faulty.Fail(connect.CodeUnavailable, "no leader", hint(time.Millisecond)), []client.Option{client.WithoutMerging()},
		},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				s, ready := &lateServer{Server: faulty.Start(t)}, time.Now().Add(outage)
				if test.refusal == nil {
					s.starts = ready
				}
				s.Before(func(context.Context, faulty.Call) error {
					if time.Now().Before(ready) {
						return test.refusal
					}
					return nil
				})
				c, err := client.New("a,b,c", append(test.options, client.WithTransport(s))...)
				if err != nil {
					t.Fatal(err)
				}
				defer c.Close()
				for i, err := range createAll(t.Context(), c, 30, numbered) {
					if err != nil {
						t.Fatalf("create %d: %v", i, err)
					}
				}
			})
		})
	}
}

func TestWaitForALeaderBacksOffAndEndsAsUnavailable(t *testing.T) {
	in(t, func(t *testing.T, s *faulty.Server, c *client.Client) {
		s.Before(func(context.Context, faulty.Call) error {
			return faulty.Fail(connect.CodeUnavailable, "no leader", hint(time.Millisecond))
		})
		began := time.Now()
		_, err := c.Create(t.Context(), numbered(1))
		if took := time.Since(began); !errors.Is(err, client.ErrUnavailable) || took < client.DefaultTimeout-time.Second {
			t.Errorf("after %s: %v", took, err)
		}
		if calls := s.Calls("CreateJob"); calls > 25 {
			t.Errorf("%d requests in %s", calls, client.DefaultTimeout)
		}
	})
}
