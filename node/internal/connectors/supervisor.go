// Package connectors runs a node's connectors, connects them to its API in memory, and reports their state. No failure of a connector
// stops the node. Package node calls Supervisor.Run once; the other methods are safe for concurrent use.
package connectors

import (
	"context"
	"log/slog"
	"sync"
	"time"

	"connectrpc.com/connect/v2"

	"github.com/carillon-scheduler/carillon/internal/api/access"
	"github.com/carillon-scheduler/carillon/internal/api/connector"
	"github.com/carillon-scheduler/carillon/node/internal/alarm"
	clusterv1 "github.com/carillon-scheduler/carillon/proto/carillon/cluster/v1"
)

const alarmName = "connector-failing"

// Config has what a Supervisor needs from its node. Its functions must be safe for concurrent use.
type Config struct {
	Definitions             []connector.Definition
	Node, Store, ConsoleURL string
	// Ready reports whether the node serves calls. Connectors start only then, but keep running through an election.
	Ready func() bool
	// Suspended reports whether connectors must not run on this node now.
	Suspended func() bool
	// Broadcast passes a payload to Supervisor.Receive on the other nodes. It may be lost.
	Broadcast func(payload []byte)
	// DrainTimeout limits Drain. Deliveries get three quarters of it, and the rest is for recording their outcomes.
	DrainTimeout time.Duration
	Alarms       *alarm.Board
	NowMS        func() int64
	Logger       *slog.Logger
}

// Supervisor owns the connectors of a node.
type Supervisor struct {
	cfg      Config
	election *election
	runners  []*runner
	// working ends when the connectors must drain, and drained is closed when they have.
	working     context.Context
	stopWorking context.CancelFunc
	drained     chan struct{}
	drain       sync.Once
	// alarmMu keeps an older list of failing connectors from replacing a newer one.
	alarmMu sync.Mutex
}

// New returns a Supervisor whose connectors are waiting.
func New(cfg Config) *Supervisor {
	s := &Supervisor{
		cfg: cfg, drained: make(chan struct{}),
		election: &election{store: cfg.Store, broadcast: cfg.Broadcast, claims: map[claimant]claim{}},
	}
	s.working, s.stopWorking = context.WithCancel(context.Background())
	for _, d := range cfg.Definitions {
		r := &runner{Definition: d, cfg: &s.cfg, election: s.election, changed: s.updateAlarm, env: connector.Env{
			Node: cfg.Node, ConsoleURL: cfg.ConsoleURL, Grace: cfg.DrainTimeout * 3 / 4, Logger: cfg.Logger.With("connector", d.ID()),
		}}
		r.status.Store(&status{state: waiting, sinceMS: cfg.NowMS()})
		s.runners = append(s.runners, r)
	}
	return s
}

// Run runs the connectors until Drain is called or ctx ends. api must use an Authenticator.
func (s *Supervisor) Run(ctx context.Context, api connect.Transport) error {
	var all sync.WaitGroup
	for _, r := range s.runners {
		r.env.API = identified{api, &access.Principal{Name: "connector:" + r.ID(), Grants: r.Grants}}
		all.Go(func() { r.run(s.working) })
	}
	go func() {
		all.Wait()
		close(s.drained)
	}()
	<-ctx.Done()
	s.Drain()
	return nil
}

// Drain stops the connectors, and waits for them for at most Config.DrainTimeout. It is safe to leave one behind, because its calls
// cannot reach the node once the in-process transport is closed.
func (s *Supervisor) Drain() {
	s.drain.Do(func() {
		s.stopWorking()
		select {
		case <-s.drained:
		case <-time.After(s.cfg.DrainTimeout):
			s.cfg.Logger.Warn("not every connector has drained in time, so a message may be repeated")
		}
	})
}

// Receive handles the Config.Broadcast of another store.
func (s *Supervisor) Receive(from string, payload []byte) error {
	return s.election.receive(from, payload)
}

// Status describes the connectors.
func (s *Supervisor) Status() (list []*clusterv1.ConnectorStatus) {
	for _, r := range s.runners {
		now := r.status.Load()
		list = append(list, &clusterv1.ConnectorStatus{Kind: r.Kind, Name: r.Name, State: int32(now.state), Problem: now.problem, SinceMs: now.sinceMS})
	}
	return list
}

func (s *Supervisor) updateAlarm() {
	s.alarmMu.Lock()
	defer s.alarmMu.Unlock()
	var ids []string
	for _, r := range s.runners {
		if r.status.Load().state == failing {
			ids = append(ids, r.ID())
		}
	}
	s.cfg.Alarms.Set(alarmName, len(ids) > 0, "failing connectors: "+alarm.Join(ids))
}
