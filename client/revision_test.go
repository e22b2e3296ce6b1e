package client_test

import (
	"context"
	"errors"
	"log/slog"
	"net"
	"net/http"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"connectrpc.com/connect/v2"

	"github.com/carillon-scheduler/carillon/client"
	"github.com/carillon-scheduler/carillon/client/durable"
	"github.com/carillon-scheduler/carillon/node/faulty"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// The states of a node in a mixedCluster.
const (
	nodeDown = iota
	nodeOld
	nodeNew
)

// mixedCluster is a transport to the nodes "a" and "b", which share one state but differ in their versions.
type mixedCluster struct {
	*faulty.Server
	mu    sync.Mutex
	nodes map[string]int
	// served has the host of each call other than GetClock.
	served string
}

func (m *mixedCluster) set(a, b int) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.nodes, m.served = map[string]int{"a": a, "b": b}, ""
}

func (m *mixedCluster) Do(req *http.Request) (*http.Response, error) {
	m.mu.Lock()
	isDown := m.nodes[req.URL.Host] == nodeDown
	m.mu.Unlock()
	if isDown {
		return nil, &net.OpError{Op: "dial", Err: syscall.ECONNREFUSED}
	}
	return m.Server.Do(req)
}

func (m *mixedCluster) observe(_ context.Context, call faulty.Call) error {
	m.mu.Lock()
	defer m.mu.Unlock()
	if clock, ok := call.Response.(*carillonv1.GetClockResponse); !ok {
		m.served += call.Host
	} else if m.nodes[call.Host] == nodeOld {
		clock.ApiRevision = 5
	}
	return nil
}

func inMixedCluster(t *testing.T, a, b int, test func(*testing.T, *mixedCluster, *client.Client)) {
	synctest.Test(t, func(t *testing.T) {
		m := &mixedCluster{Server: faulty.Start(t)}
		m.set(a, b)
		m.After(m.observe)
		c, err := client.New("a,b", client.WithTransport(m), client.WithoutSpreading())
		if err != nil {
			t.Fatal(err)
		}
		defer c.Close()
		test(t, m, c)
	})
}

func isTooOld(err error) bool {
	failed, ok := errors.AsType[*client.Error](err)
	return ok && failed.NotApplied && errors.Is(err, client.ErrServerTooOld) && errors.Is(err, client.ErrFailedPrecondition) &&
		strings.Contains(err.Error(), "older than 0.6.0")
}

func TestARequestGoesOnlyToANodeThatRefusesUnknownFields(t *testing.T) {
	inMixedCluster(t, nodeOld, nodeOld, func(t *testing.T, m *mixedCluster, c *client.Client) {
		for _, step := range []struct {
			name string
			a, b int
			want string
		}{
			{"all are old", nodeOld, nodeOld, ""},
			{"the other node is upgraded", nodeOld, nodeNew, "b"},
			{"the node in use is upgraded", nodeNew, nodeNew, "a"},
			{"it stops", nodeDown, nodeNew, "b"},
			{"it returns as an old node, and the other stops", nodeOld, nodeDown, ""},
			{"it is upgraded again", nodeNew, nodeDown, "a"},
		} {
			m.set(step.a, step.b)
			time.Sleep(time.Second)
			_, err := c.Create(t.Context(), client.Job{})
			if m.served != step.want || (step.want == "") != isTooOld(err) || step.want != "" && err != nil {
				t.Errorf("%s: sent to %q, want %q: %v", step.name, m.served, step.want, err)
			}
		}
	})
}

func TestConcurrentAndLaterCallsShareOneVersionCheck(t *testing.T) {
	inMixedCluster(t, nodeNew, nodeNew, func(t *testing.T, m *mixedCluster, c *client.Client) {
		for range 2 {
			var calls sync.WaitGroup
			for range 10 {
				calls.Go(func() {
					if _, err := c.WhoAmI(t.Context()); err != nil {
						t.Error(err)
					}
				})
			}
			calls.Wait()
			time.Sleep(time.Hour)
		}
		if n := m.Calls("GetClock"); n != 1 {
			t.Errorf("the client checked %d times", n)
		}
	})
}

func TestAFailedVersionCheckIsRetriedAndLeavesNoDoubt(t *testing.T) {
	inMixedCluster(t, nodeNew, nodeNew, func(t *testing.T, m *mixedCluster, c *client.Client) {
		m.Before(func(context.Context, faulty.Call) error { return faulty.Fail(connect.CodeUnavailable, "starting") })
		_, err := c.Create(t.Context(), client.Job{})
		failed, ok := errors.AsType[*client.Error](err)
		if !ok || !failed.NotApplied || !errors.Is(err, client.ErrUnavailable) || m.Calls("GetClock") < 3 || m.Calls("CreateJob") > 0 {
			t.Errorf("after %d checks and %d creates: %v", m.Calls("GetClock"), m.Calls("CreateJob"), err)
		}
	})
}

func TestAnOperatorCanInspectAnOldCluster(t *testing.T) {
	inMixedCluster(t, nodeOld, nodeOld, func(t *testing.T, m *mixedCluster, c *client.Client) {
		_, clusterErr := c.GetCluster(t.Context(), &carillonv1.GetClusterRequest{})
		_, regionsErr := c.GetRegions(t.Context(), &carillonv1.GetRegionsRequest{})
		if err := errors.Join(clusterErr, regionsErr); err != nil || m.Calls("GetClock") > 0 {
			t.Errorf("after %d checks: %v", m.Calls("GetClock"), err)
		}
	})
}

func TestAWorkerSaysWhyItCannotUseAnOldServerAndStartsAfterTheUpgrade(t *testing.T) {
	inMixedCluster(t, nodeOld, nodeOld, func(t *testing.T, m *mixedCluster, c *client.Client) {
		id := create(t, newClient(t, m.Server), client.Job{})
		var mu sync.Mutex
		var log strings.Builder
		config := client.WorkerConfig{Logger: slog.New(slog.NewTextHandler(locked{&mu, &log}, nil))}
		defer work(t, c, config, func(context.Context, *client.Execution) ([]byte, error) { return nil, nil })()
		time.Sleep(time.Minute)
		mu.Lock()
		logged := log.String()
		mu.Unlock()
		if !strings.Contains(logged, "older than 0.6.0") || m.Calls("Claim") > 0 {
			t.Errorf("after %d claims, the log has %q", m.Calls("Claim"), logged)
		}
		m.set(nodeNew, nodeNew)
		until(t, m.Server, id, carillonv1.ExecutionState_EXECUTION_STATE_SUCCEEDED)
	})
}

func TestAFinishedStepIsNotRepeatedWhileOnlyAnOldNodeResponds(t *testing.T) {
	inMixedCluster(t, nodeNew, nodeOld, func(t *testing.T, m *mixedCluster, c *client.Client) {
		id := create(t, newClient(t, m.Server), client.Job{})
		var runs atomic.Int32
		defer work(t, c, client.WorkerConfig{}, func(ctx context.Context, _ *client.Execution) ([]byte, error) {
			_, err := durable.Run(ctx, "charge", func(context.Context) (bool, error) {
				if runs.Add(1) == 1 {
					m.set(nodeDown, nodeOld)
					time.AfterFunc(3*time.Second, func() { m.set(nodeNew, nodeOld) })
				}
				return true, nil
			})
			return nil, err
		})()
		until(t, m.Server, id, carillonv1.ExecutionState_EXECUTION_STATE_SUCCEEDED)
		if runs.Load() != 1 {
			t.Errorf("the step ran %d times", runs.Load())
		}
	})
}
