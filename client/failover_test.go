package client_test

import (
	"context"
	"io"
	"net/http"
	"net/http/httptest"
	"path"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"connectrpc.com/connect/v2"
	"connectrpc.com/connect/v2/connecthttp"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/wrapperspb"

	"github.com/carillon-scheduler/carillon/client"
	"github.com/carillon-scheduler/carillon/node/faulty"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// doer is a transport made of a function.
type doer func(*http.Request) (*http.Response, error)

func (d doer) Do(req *http.Request) (*http.Response, error) { return d(req) }

func respond(m proto.Message) (*http.Response, error) {
	out := httptest.NewRecorder()
	out.Header().Set("Content-Type", "application/proto")
	out.Body.Write(checked(proto.Marshal(m)))
	return out.Result(), nil
}

func silentNode(req *http.Request) (*http.Response, error) {
	<-req.Context().Done()
	return nil, req.Context().Err()
}

func leaderlessNode(req *http.Request) (*http.Response, error) {
	if path.Base(req.URL.Path) == "GetClock" {
		return respond(&carillonv1.GetClockResponse{})
	}
	out := httptest.NewRecorder()
	err := connecthttp.NewErrorWriter().Write(out, req, connect.NewError(connect.CodeUnavailable, "no leader"))
	return out.Result(), err
}

func isolatedNode(req *http.Request) (*http.Response, error) {
	res, err := leaderlessNode(req)
	res.Header.Set("Carillon-Isolated", "true")
	return res, err
}

// failingItems is a node that looks healthy, but slowly fails every item of a batch.
func failingItems(req *http.Request) (*http.Response, error) {
	failed := &carillonv1.ItemError{Code: "unavailable"}
	switch path.Base(req.URL.Path) {
	case "Heartbeat":
		time.Sleep(2 * time.Second)
		return respond(&carillonv1.HeartbeatResponse{Results: []*carillonv1.HeartbeatResult{{Error: failed}}})
	case "Complete":
		time.Sleep(2 * time.Second)
		return respond(&carillonv1.CompleteResponse{Results: []*carillonv1.CompleteResult{{Result: &carillonv1.CompleteResult_Error{Error: failed}}}})
	case "GetClock", "Check":
		return respond(&carillonv1.GetClockResponse{})
	}
	return silentNode(req)
}

// oldIsolatedNode is an isolated node of a release without the Carillon-Isolated header.
func oldIsolatedNode(req *http.Request) (*http.Response, error) {
	if path.Base(req.URL.Path) == "Check" {
		return respond(wrapperspb.Int32(2)) // NOT_SERVING
	}
	return failingItems(req)
}

// faultyCluster returns a client of the nodes a, b and c, and a function after which fault serves a's requests. The responses to
// a's requests in flight are lost.
func faultyCluster(t *testing.T, s *faulty.Server, fault doer) (c *client.Client, cut func()) {
	var isCut atomic.Bool
	return dial(t, "a,b,c", client.WithTransport(doer(func(req *http.Request) (*http.Response, error) {
		if req.URL.Host == "a" && isCut.Load() {
			return fault(req)
		}
		res, err := s.Do(req)
		if req.URL.Host == "a" && isCut.Load() {
			return silentNode(req)
		}
		return res, err
	}))), func() { isCut.Store(true) }
}

func TestABusyWorkerLeavesANodeThatCannotServe(t *testing.T) {
	for name, fault := range map[string]doer{"silent": silentNode, "isolated": isolatedNode, "old": oldIsolatedNode, "items": failingItems} {
		for _, takes := range []time.Duration{time.Second, 50 * time.Second} {
			t.Run(name+" "+takes.String(), func(t *testing.T) {
				in(t, func(t *testing.T, s *faulty.Server, direct *client.Client) {
					c, cut := faultyCluster(t, s, fault)
					id := create(t, direct, client.Job{Lease: 9 * time.Second})
					defer work(t, c, client.WorkerConfig{Concurrency: 1}, func(context.Context, *client.Execution) ([]byte, error) {
						cut()
						time.Sleep(takes)
						return nil, nil
					})()
					time.Sleep(takes + 5*time.Second)
					if e := s.Execution(id); e.GetState() != carillonv1.ExecutionState_EXECUTION_STATE_SUCCEEDED || e.GetAttempt() != 1 {
						t.Errorf("attempt %d is %s", e.GetAttempt(), e.GetState())
					}
				})
			})
		}
	}
}

func TestCallsAndDeliveriesResumeWithinThreeSeconds(t *testing.T) {
	for name, fault := range map[string]doer{"silent": silentNode, "isolated": isolatedNode, "old": oldIsolatedNode} {
		t.Run(name, func(t *testing.T) {
			for idle := time.Second; idle < 3*time.Second; idle += 260 * time.Millisecond {
				in(t, func(t *testing.T, s *faulty.Server, _ *client.Client) {
					worker, cutWorker := faultyCluster(t, s, fault)
					producer, cutProducer := faultyCluster(t, s, fault)
					delivered := make(chan struct{}, 1)
					defer work(t, worker, client.WorkerConfig{}, func(context.Context, *client.Execution) ([]byte, error) {
						delivered <- struct{}{}
						return nil, nil
					})()
					time.Sleep(idle)
					cutWorker()
					cutProducer()
					began := time.Now()
					create(t, producer, client.Job{})
					if <-delivered; time.Since(began) > 3*time.Second {
						t.Errorf("delivered after %s", time.Since(began))
					}
				})
			}
		})
	}
}

func TestCallsDoNotReturnToAnIsolatedNode(t *testing.T) {
	in(t, func(t *testing.T, s *faulty.Server, _ *client.Client) {
		var calls atomic.Int32
		c, cut := faultyCluster(t, s, func(req *http.Request) (*http.Response, error) {
			if path.Base(req.URL.Path) == "GetCluster" {
				calls.Add(1)
			}
			return isolatedNode(req)
		})
		cut()
		s.Before(func(_ context.Context, call faulty.Call) error {
			if call.Method == "GetCluster" && call.N < 5 {
				return faulty.Fail(connect.CodeUnavailable, "the other nodes are electing a leader")
			}
			return nil
		})
		for range 100 {
			checked(c.GetCluster(t.Context(), &carillonv1.GetClusterRequest{}))
			time.Sleep(time.Second)
		}
		if calls.Load() != 1 {
			t.Errorf("the isolated node had %d calls", calls.Load())
		}
	})
}

func TestTheStatusComesFromTheMajorityIfThereIsOne(t *testing.T) {
	for isolatedHosts, want := range map[string]string{"": "a", "a": "b", "ab": "c", "abc": "a"} {
		synctest.Test(t, func(t *testing.T) {
			c := dial(t, "a,b,c", client.WithTransport(doer(func(req *http.Request) (*http.Response, error) {
				w := httptest.NewRecorder()
				w.Header().Set("Content-Type", "application/proto")
				w.Header().Set("Carillon-Isolated", strconv.FormatBool(strings.Contains(isolatedHosts, req.URL.Host)))
				status := &carillonv1.GetClusterResponse{Nodes: []*carillonv1.Node{{Name: req.URL.Host}}}
				checked(w.Write(checked(proto.Marshal(status))))
				return w.Result(), nil
			})))
			if got := checked(c.GetCluster(t.Context(), &carillonv1.GetClusterRequest{})).GetNodes()[0].GetName(); got != want {
				t.Errorf("with %q isolated, the status is from %s, want %s", isolatedHosts, got, want)
			}
		})
	}
}

func TestAnIsolatedNodeIsUsedIfThereIsNoOther(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := dial(t, "a,b", client.WithTransport(doer(func(req *http.Request) (*http.Response, error) {
			if req.URL.Host == "a" {
				return nil, io.ErrUnexpectedEOF
			}
			return isolatedNode(req)
		})))
		for range 60 {
			checked(c.GetClock(t.Context(), &carillonv1.GetClockRequest{}))
			time.Sleep(time.Second)
		}
	})
}

// On a slow link, a large request delays the health checks of whichever node it is sent to.
func TestASlowUploadIsNotRestartedForEver(t *testing.T) {
	in(t, func(t *testing.T, s *faulty.Server, _ *client.Client) {
		var congested atomic.Value
		c := dial(t, "a,b", client.WithTransport(doer(func(req *http.Request) (*http.Response, error) {
			if path.Base(req.URL.Path) == "CreateJob" {
				congested.Store(req.URL.Host)
				select {
				case <-time.After(8 * time.Second):
				case <-req.Context().Done():
				}
			} else if congested.Load() == req.URL.Host {
				return silentNode(req)
			}
			return s.Do(req)
		})))
		checked(c.Create(t.Context(), numbered(0)))
	})
}
