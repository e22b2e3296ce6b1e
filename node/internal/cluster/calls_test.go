package cluster

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http/httptrace"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"connectrpc.com/connect/v2"

	"github.com/carillon-scheduler/carillon/internal/api/rpcerror"
	"github.com/carillon-scheduler/carillon/node/dispatch"
	"github.com/carillon-scheduler/carillon/node/route"
	clusterv1 "github.com/carillon-scheduler/carillon/proto/carillon/cluster/v1"
	"github.com/carillon-scheduler/carillon/proto/carillon/cluster/v1/clusterv1connect"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
	"github.com/carillon-scheduler/carillon/shard/backend"
)

var errUsedHTTP = errors.New("the call used HTTP")

type httpClient struct {
	clusterv1connect.NodeServiceClient
}

func (httpClient) Poll(context.Context, *clusterv1.PollRequest) (*clusterv1.PollResponse, error) {
	return nil, errUsedHTTP
}

func (httpClient) Propose(context.Context, *clusterv1.ProposeRequest) (*clusterv1.ProposeResponse, error) {
	return nil, errUsedHTTP
}

// slowLeader grants each poll one lease at the end of its wait.
type slowLeader struct {
	route.Local
	released chan string
}

func (slowLeader) Offers([]string) []string                { return nil }
func (l slowLeader) Release(leases []*storagev1.Execution) { l.released <- leases[0].ClaimId }
func (slowLeader) Poll(_ context.Context, req backend.PollRequest) ([]*storagev1.Execution, error) {
	switch time.Sleep(req.Wait); req.ClaimID {
	case "panic":
		panic("planned")
	case "in use":
		return nil, dispatch.ErrClaimInUse
	}
	return []*storagev1.Execution{{ClaimId: req.ClaimID}}, nil
}

// pair is a pool that is connected to a server with the real route service.
type pair struct {
	client   clusterv1connect.NodeServiceClient
	released chan string
	conns    chan net.Conn
	stop     func()
}

func withPair(t *testing.T, test func(*testing.T, *pair)) {
	synctest.Test(t, func(t *testing.T) {
		var running sync.WaitGroup
		t.Cleanup(running.Wait)
		pool := new(callPool)
		stopping, stop := context.WithCancel(context.Background())
		defer stop()
		p := &pair{pool.Client("b:1", httpClient{}), make(chan string, 10), make(chan net.Conn, 10), stop}
		poller := route.NewPoller(route.New(route.Config{Self: "b"}), route.PollerConfig{})
		service := route.NewService(route.HandlerConfig{
			Self: "b", Local: func() route.Local { return slowLeader{released: p.released} }, Poller: func() *route.Poller { return poller },
		})
		running.Go(func() {
			pool.Run(t.Context(), func(context.Context, string) (net.Conn, error) {
				time.Sleep(time.Millisecond)
				near, far := net.Pipe()
				p.conns <- far
				running.Go(func() {
					callServer{service, slog.New(slog.DiscardHandler)}.Serve(stopping, far, func() bool { return false })
				})
				return near, nil
			})
		})
		p.connect(t)
		test(t, p)
	})
}

// connect checks that a call uses HTTP, and that a later one has a new connection.
func (p *pair) connect(t *testing.T) {
	t.Helper()
	time.Sleep(2 * redialAfter)
	if sent, err := p.poll("first", 0); sent || !errors.Is(err, errUsedHTTP) {
		t.Fatalf("without a connection: sent %t, error %v", sent, err)
	}
	time.Sleep(time.Second)
	if _, err := p.poll("second", 0); err != nil {
		t.Fatal(err)
	}
}

// poll makes a call with a timeout of two seconds, and reports whether the router would count it as sent.
func (p *pair) poll(id string, wait time.Duration) (sent bool, err error) {
	ctx, cancel := context.WithTimeout(context.Background(), 2*time.Second)
	defer cancel()
	ctx = httptrace.WithClientTrace(ctx, &httptrace.ClientTrace{GotConn: func(httptrace.GotConnInfo) { sent = true }})
	res, err := p.client.Poll(ctx, &clusterv1.PollRequest{Store: "b", ClaimId: id, WaitMs: wait.Milliseconds(), MaxBytes: maxPollBytes})
	if err == nil && res.Executions[0].ClaimId != id {
		err = fmt.Errorf("%s got the response for %s", id, res.Executions[0].ClaimId)
	}
	return sent, err
}

func TestConcurrentCallsGetTheirOwnResponses(t *testing.T) {
	withPair(t, func(t *testing.T, p *pair) {
		var callers sync.WaitGroup
		for i := range 200 {
			callers.Go(func() {
				if _, err := p.poll(fmt.Sprint(i), time.Duration(i%7)*100*time.Millisecond); err != nil {
					t.Error(err)
				}
			})
		}
		if callers.Wait(); len(p.conns) != 1 || len(p.released) != 0 {
			t.Errorf("%d connections and %d releases", len(p.conns), len(p.released))
		}
	})
}

func TestErrorsKeepTheirCodes(t *testing.T) {
	withPair(t, func(t *testing.T, p *pair) {
		for id, want := range map[string]connect.Code{"in use": connect.CodeAlreadyExists, "panic": connect.CodeInternal} {
			if _, err := p.poll(id, 0); !rpcerror.IsResponse(err) || connect.CodeOf(err) != want {
				t.Errorf("%s: got %v, want %s", id, err, want)
			}
		}
	})
}

func TestABrokenConnectionIsAmbiguousAndReleasesTheLeases(t *testing.T) {
	withPair(t, func(t *testing.T, p *pair) {
		time.AfterFunc(time.Millisecond, func() { (<-p.conns).Close() })
		if sent, err := p.poll("lost", time.Second); !sent || !errors.Is(err, io.EOF) || rpcerror.IsResponse(err) || <-p.released != "lost" {
			t.Errorf("sent %t, error %v", sent, err)
		}
		p.connect(t)
	})
}

func TestATimeoutReplacesOnlyASilentConnection(t *testing.T) {
	for _, isSilent := range []bool{false, true} {
		withPair(t, func(t *testing.T, p *pair) {
			if !isSilent {
				go p.poll("other", time.Second)
			}
			if sent, err := p.poll("late", 3*time.Second); !sent || !errors.Is(err, context.DeadlineExceeded) || <-p.released != "late" {
				t.Errorf("sent %t, error %v", sent, err)
			}
			if isSilent {
				p.connect(t)
			} else if _, err := p.poll("next", 0); err != nil {
				t.Error(err)
			}
		})
	}
}

func TestAStoppingServerFinishesItsCallsAndGetsNoMore(t *testing.T) {
	withPair(t, func(t *testing.T, p *pair) {
		time.AfterFunc(time.Millisecond, p.stop)
		if _, err := p.poll("running", time.Second); err != nil {
			t.Error(err)
		}
		if sent, err := p.poll("next", 0); sent || !errors.Is(err, errUsedHTTP) {
			t.Errorf("sent %t, error %v", sent, err)
		}
	})
}

func TestLargeCallsUseHTTP(t *testing.T) {
	withPair(t, func(t *testing.T, p *pair) {
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		for _, size := range []int{maxRequestBytes, maxRequestBytes + 1} {
			const fieldOverhead = 4
			_, err := p.client.Propose(ctx, &clusterv1.ProposeRequest{Store: strings.Repeat("a", size-fieldOverhead)})
			if errors.Is(err, errUsedHTTP) != (size > maxRequestBytes) {
				t.Errorf("%d bytes: %v", size, err)
			}
		}
		if _, err := p.client.Poll(ctx, &clusterv1.PollRequest{MaxBytes: maxPollBytes + 1}); !errors.Is(err, errUsedHTTP) {
			t.Errorf("a large poll: %v", err)
		}
	})
}

func TestTruncatedAndOversizedFramesAreRejected(t *testing.T) {
	whole := frame{kindPoll, 1, 2, []byte("body")}.appendTo(nil)
	for n := range len(whole) + 1 {
		if _, err := readFrame(bytes.NewReader(whole[:n])); (err == nil) != (n == len(whole)) {
			t.Errorf("%d of %d bytes: %v", n, len(whole), err)
		}
	}
	binary.BigEndian.PutUint32(whole[headerBytes-4:], maxBodyBytes+1)
	if _, err := readFrame(bytes.NewReader(whole)); !strings.Contains(fmt.Sprint(err), "at most") {
		t.Error(err)
	}
}

func TestACancelledPollReceivesTheLeasesThatWereOnTheirWay(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		near, far := net.Pipe()
		l := newLink(t.Context())
		go l.run(near)
		synctest.Wait()
		ctx, leave := context.WithCancel(t.Context())
		go func() {
			request, _ := readFrame(far)
			leave()
			if f, _ := readFrame(far); f.kind == kindCancel {
				_, _ = far.Write(frame{kindResponse, request.id, 0, []byte("leases")}.appendTo(nil))
			}
		}()
		if f, err := l.call(ctx, frame{kind: kindPoll}); err != nil || string(f.body) != "leases" {
			t.Errorf("got %q, %v", f.body, err)
		}
	})
}
