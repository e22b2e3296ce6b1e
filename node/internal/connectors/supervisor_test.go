package connectors

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/carillon-scheduler/carillon/internal/api/connector"
	"github.com/carillon-scheduler/carillon/node/internal/alarm"
)

// testNode is a supervisor of one exclusive connector.
type testNode struct {
	*Supervisor
	isSuspended, isCutOff atomic.Bool
}

// startNodes must be called in a synctest bubble. The nodes are named 0, 1 and so on.
func startNodes(t *testing.T, count int, run func(context.Context, connector.Env) error) (nodes []*testNode) {
	logger, nowMS := slog.New(slog.DiscardHandler), func() int64 { return time.Now().UnixMilli() }
	for i := range count {
		n, name := &testNode{}, fmt.Sprint(i)
		n.Supervisor = New(Config{
			Definitions: []connector.Definition{{Kind: "notification", Name: "ops", Exclusive: true, Run: run}}, Node: name, Store: name,
			Ready: func() bool { return true }, Suspended: n.isSuspended.Load,
			DrainTimeout: 4 * time.Second, Alarms: alarm.NewBoard(logger, nowMS), NowMS: nowMS, Logger: logger,
			Broadcast: func(payload []byte) {
				for _, other := range nodes {
					if other != n && !n.isCutOff.Load() {
						time.AfterFunc(time.Millisecond, func() { _ = other.Receive(name, payload) })
					}
				}
			},
		})
		nodes = append(nodes, n)
	}
	var all sync.WaitGroup
	t.Cleanup(all.Wait)
	for _, n := range nodes {
		all.Go(func() {
			if err := n.Run(t.Context(), nil); err != nil {
				t.Error(err)
			}
		})
	}
	return nodes
}

// expectStates checks that the nodes settle in the given states and stay there, and that just the failing ones raise the alarm.
func expectStates(t *testing.T, nodes []*testNode, want string) {
	t.Helper()
	time.Sleep(10 * time.Second)
	for range 20 {
		time.Sleep(checkInterval)
		synctest.Wait()
		var states []string
		for _, n := range nodes {
			state := n.runners[0].status.Load().state
			if alarms := n.cfg.Alarms.List(); (len(alarms) > 0) != (state == failing) {
				t.Fatalf("the state is %v, and the alarms are %v", state, alarms)
			}
			states = append(states, stateNames[state])
		}
		if got := strings.Join(states, " "); got != want {
			t.Fatalf("the states are %q, want %q", got, want)
		}
	}
}

func TestOneHealthyNodeRunsAnExclusiveConnector(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var firstFails atomic.Bool
		nodes := startNodes(t, 3, func(ctx context.Context, env connector.Env) error {
			env.Observe(func() error {
				if env.Node == "0" && firstFails.Load() {
					return errors.New("no route")
				}
				return nil
			})
			<-ctx.Done()
			return nil
		})
		expectStates(t, nodes, "running waiting waiting")
		firstFails.Store(true)
		expectStates(t, nodes, "failing running waiting")
		firstFails.Store(false)
		expectStates(t, nodes, "waiting running waiting")
		nodes[1].isCutOff.Store(true)
		expectStates(t, nodes, "running running waiting")
		nodes[1].isCutOff.Store(false)
		expectStates(t, nodes, "waiting running waiting")
		nodes[0].isSuspended.Store(true)
		nodes[1].isSuspended.Store(true)
		expectStates(t, nodes, "waiting waiting running")
	})
}

func TestAPanicIsReportedWithoutItsValueAndRetried(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var isFixed atomic.Bool
		nodes := startNodes(t, 1, func(ctx context.Context, env connector.Env) error {
			if !isFixed.Load() {
				time.Sleep(1500 * time.Millisecond)
				panic("hidden")
			}
			env.Observe(ctx.Err, prometheus.NewGaugeFunc(prometheus.GaugeOpts{Name: "intact"}, func() float64 { return 1 }), panickingCollector{})
			<-ctx.Done()
			return nil
		})
		expectStates(t, nodes, "failing")
		if problem := nodes[0].Status()[0].Problem; !strings.Contains(problem, "panic") || strings.Contains(problem, "hidden") {
			t.Errorf("the problem is %q", problem)
		}
		isFixed.Store(true)
		expectStates(t, nodes, "running")
		metrics := make(chan prometheus.Metric, 10)
		if nodes[0].Collect(metrics); len(metrics) != len(stateNames)+1 {
			t.Errorf("%d metrics survive a collector's panic", len(metrics))
		}
	})
}

type panickingCollector struct{ prometheus.Collector }

func TestAStuckConnectorDelaysTheStopOnlyByTheDrainTimeout(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		stuck := make(chan error)
		defer close(stuck)
		nodes := startNodes(t, 1, func(context.Context, connector.Env) error { return <-stuck })
		expectStates(t, nodes, "running")
		began := time.Now()
		if nodes[0].Drain(); time.Since(began) != nodes[0].cfg.DrainTimeout {
			t.Errorf("the drain took %s", time.Since(began))
		}
	})
}
