package client_test

import (
	"context"
	"crypto/tls"
	"errors"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/carillon-scheduler/carillon/client"
	"github.com/carillon-scheduler/carillon/internal/base/certs"
	"github.com/carillon-scheduler/carillon/node/faulty"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

func TestConcurrentCallsWorkOverHTTP1(t *testing.T) {
	ca := checked(certs.NewAuthority())
	for _, start := range []func(*httptest.Server){(*httptest.Server).Start, (*httptest.Server).StartTLS} {
		const calls = 5
		var arrived atomic.Int32
		all := make(chan struct{})
		s := httptest.NewUnstartedServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			if r.Method != http.MethodPost {
				http.Error(w, "bad request", http.StatusBadRequest)
				return
			}
			if arrived.Add(1) == calls {
				close(all)
			}
			select {
			case <-all:
			case <-r.Context().Done():
			}
			w.Header().Set("Content-Type", "application/proto")
		}))
		s.TLS = serverTLS(ca, "127.0.0.1")
		start(s)
		t.Cleanup(s.Close)
		c := dial(t, s.URL, client.WithTLS(&tls.Config{RootCAs: ca.Pool()}))
		var callers sync.WaitGroup
		for range calls {
			callers.Go(func() { // this call is not idempotent, so the first try must work
				if err := c.DeleteEventConsumer(t.Context(), &carillonv1.DeleteEventConsumerRequest{}); err != nil {
					t.Errorf("%s: %v", s.URL, err)
				}
			})
		}
		callers.Wait()
	}
}

func TestCallsFollowTheProxyVariables(t *testing.T) {
	// This address leads to the test's own servers too, but unlike 127.0.0.1 it is not exempt from proxies.
	const host = "0.0.0.0"
	ca := checked(certs.NewAuthority())
	secure, plain := startHeaderServer(t, serverTLS(ca, host)), startHeaderServer(t, nil)
	var proxied atomic.Bool
	proxy := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if proxied.Store(true); r.Method != http.MethodConnect {
			plain.Config.Handler.ServeHTTP(w, r)
			return
		}
		far := checked(net.Dial("tcp", secure.host()))
		near, _, _ := http.NewResponseController(w).Hijack()
		_, _ = io.WriteString(near, "HTTP/1.1 200 OK\r\n\r\n")
		go func() { _, _ = io.Copy(near, far); near.Close() }()
		_, _ = io.Copy(far, near)
		far.Close()
	}))
	defer proxy.Close()
	for variable, s := range map[string]*headerServer{"HTTPS_PROXY": secure, "HTTP_PROXY": plain} {
		t.Run(variable, func(t *testing.T) {
			t.Setenv(variable, proxy.URL)
			for exempt, want := range map[string]bool{"other.test": true, host: false} {
				t.Setenv("NO_PROXY", exempt)
				err := callOnce(t, strings.Replace(s.URL, "127.0.0.1", host, 1), client.WithTLS(&tls.Config{RootCAs: ca.Pool()}))
				if got := proxied.Swap(false); err != nil || got != want {
					t.Errorf("NO_PROXY=%s: proxied %t, error %v", exempt, got, err)
				}
			}
		})
	}
}

func errorPage(status int) (*http.Response, error) {
	out := httptest.NewRecorder()
	http.Error(out, "<html>", status)
	return out.Result(), nil
}

// behindBodyLimit returns a client whose requests pass a proxy that limits their size.
func behindBodyLimit(t *testing.T, s *faulty.Server, limit int64) *client.Client {
	return dial(t, "", client.WithTransport(doer(func(req *http.Request) (*http.Response, error) {
		if time.Sleep(time.Millisecond); req.ContentLength > limit {
			return errorPage(http.StatusRequestEntityTooLarge)
		}
		return s.Do(req)
	})))
}

func TestBatchesAreSplitToFitAProxy(t *testing.T) {
	in(t, func(t *testing.T, s *faulty.Server, _ *client.Client) {
		c, data := behindBodyLimit(t, s, 10_000), make([]byte, 2500)
		job := func(i int) client.Job {
			return client.Job{ID: numbered(i).ID, Schedule: now(), Payload: data, Lease: 3 * time.Second}
		}
		if err := errors.Join(createAll(t.Context(), c, 40, job)...); err != nil {
			t.Fatal(err)
		}
		defer work(t, c, client.WorkerConfig{Concurrency: 40}, func(_ context.Context, e *client.Execution) ([]byte, error) {
			err := e.SetProgress(data)
			time.Sleep(10 * time.Second)
			return data, err
		})()
		time.Sleep(11 * time.Second)
		for e, err := range c.ListExecutions(t.Context(), &carillonv1.ListExecutionsRequest{}) {
			if err != nil || e.GetState() != carillonv1.ExecutionState_EXECUTION_STATE_SUCCEEDED || e.GetAttempt() != 1 {
				t.Fatalf("attempt %d is %s: %v", e.GetAttempt(), e.GetState(), err)
			}
		}
	})
}

func TestAnItemTooLargeForAProxyGetsAClearError(t *testing.T) {
	in(t, func(t *testing.T, s *faulty.Server, _ *client.Client) {
		c, large := behindBodyLimit(t, s, 10_000), client.Job{Schedule: now(), Payload: make([]byte, 10_000)}
		isClear := func(err error) bool {
			return errors.Is(err, client.ErrInvalid) && strings.Contains(err.Error(), "HTTP 413")
		}
		if _, err := c.Create(t.Context(), large); !isClear(err) {
			t.Errorf("create: %v", err)
		}
		results, err := c.BatchCreateJobs(t.Context(), &carillonv1.BatchCreateJobsRequest{
			Items: []*carillonv1.CreateJobRequest{{Job: large.Spec()}, {Job: numbered(1).Spec()}},
		})
		if err != nil || !isClear(results[0].Err) || results[1].Err != nil {
			t.Errorf("batch: %v, %v", results, err)
		}
		id := create(t, c, client.Job{Retry: &client.RetryPolicy{MaxAttempts: 1}})
		defer work(t, c, client.WorkerConfig{}, func(context.Context, *client.Execution) ([]byte, error) { return large.Payload, nil })()
		time.Sleep(time.Second)
		e := s.Execution(id)
		if _, err := client.ResultOf(e); e.GetState() != carillonv1.ExecutionState_EXECUTION_STATE_SUCCEEDED || !errors.Is(err, client.ErrResultTruncated) {
			t.Errorf("the execution is %s, and reading its result gives %v", e.GetState(), err)
		}
	})
}

func TestAVerificationIsNotRepeatedAfterAProxyTimeout(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		calls := 0
		c := dial(t, "", client.WithTimeout(time.Hour), client.WithTransport(doer(func(*http.Request) (*http.Response, error) {
			calls++
			time.Sleep(time.Minute)
			return errorPage(http.StatusGatewayTimeout)
		})))
		if _, err := c.VerifyCluster(t.Context(), &carillonv1.VerifyClusterRequest{}); calls != 1 || !strings.Contains(err.Error(), "proxy_read_timeout") {
			t.Errorf("%d calls: %v", calls, err)
		}
	})
}

func TestTheLongestClaimEndsBeforeAProxyTimesOut(t *testing.T) {
	in(t, func(t *testing.T, s *faulty.Server, c *client.Client) {
		defer work(t, c, client.WorkerConfig{Wait: time.Minute}, func(context.Context, *client.Execution) ([]byte, error) { return nil, nil })()
		if time.Sleep(56 * time.Second); s.Calls("Claim") != 2 {
			t.Errorf("%d claims", s.Calls("Claim"))
		}
	})
}

func TestAClientReconnectsWhenALoadBalancerPickedAnIsolatedNode(t *testing.T) {
	var first atomic.Value
	s := httptest.NewUnstartedServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("Content-Type", "application/proto")
		if first.CompareAndSwap(nil, r.RemoteAddr); first.Load() == r.RemoteAddr {
			w.Header().Set("Content-Type", "application/json")
			w.Header().Set("Carillon-Isolated", "true")
			w.WriteHeader(http.StatusServiceUnavailable)
			_, _ = io.WriteString(w, `{"code":"unavailable"}`)
		}
	}))
	s.Config.Protocols = new(http.Protocols)
	s.Config.Protocols.SetUnencryptedHTTP2(true)
	s.Start()
	defer s.Close()
	if err := callOnce(t, s.URL); err != nil {
		t.Error(err)
	}
}
