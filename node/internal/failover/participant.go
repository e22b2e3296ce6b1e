package failover

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"slices"
	"sync"
	"time"

	"github.com/carillon-scheduler/carillon/control"
	"github.com/carillon-scheduler/carillon/node/internal/datadir"
	"github.com/carillon-scheduler/carillon/node/peer"
)

// requestLifetime is how long an operator's call lets an attempt advance. A command that is still running then renews the request.
const requestLifetime = 10 * time.Second

// Config is what a Participant needs. All fields are required.
type Config struct {
	Self   Node
	Region string
	Dir    *datadir.Dir
	// Client returns the client for calls to other nodes.
	Client func() *http.Client
	// Inventory describes the node in its current state.
	Inventory func(context.Context) (Inventory, error)
	// IsNew reports whether the store has no data and belongs to no cluster.
	IsNew func() bool
	// Reopen stops the node and calls stopped, with the directory still locked. Unless that fails, it opens the node again. Reopen does
	// not block, and only its first call counts.
	Reopen func(stopped func() error)
	// Fatal reports a failure of the disk and does not return.
	Fatal  func(error)
	Logger *slog.Logger
}

// Participant owns a node's records of failovers for as long as the node is open.
type Participant struct {
	cfg Config
	// last is the last finished attempt, or nil. It changes only by reopening the node.
	last *Record

	mu sync.Mutex
	// running is the unfinished attempt, or nil. The other fields belong to it.
	running *Record
	// requested is the time of the operator's last call. It expires and is not stored: after an interruption the old home may be in use
	// again, so nothing may complete the failover unasked.
	requested time.Time
	// isCommitted is set once a peer has finished the attempt, and isFinished once this node has.
	isCommitted, isFinished bool
	problem                 string
}

// Open reads the records in the data directory.
func Open(cfg Config) (*Participant, error) {
	running, last, err := cfg.Dir.ReadFailovers()
	p := &Participant{cfg: cfg}
	if err == nil {
		p.running, err = decodeRecord(running)
	}
	if err == nil {
		p.last, err = decodeRecord(last)
	}
	if err != nil {
		return nil, datadir.Damaged(fmt.Errorf("data directory %s: %w; check the disk and the file's permissions", cfg.Dir, err))
	}
	return p, nil
}

// Last returns the failover that this node shares with its peers.
func (p *Participant) Last() peer.Failover { return p.last.certified() }

// IsFenced reports whether the node must call Run instead of starting.
func (p *Participant) IsFenced() bool { return p.record() != nil }

func (p *Participant) record() *Record {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.running
}

// report reads the record before the store, so that the replicas are at least as far as the reported stage.
func (p *Participant) report(ctx context.Context, _ struct{}) (r Report, err error) {
	p.mu.Lock()
	r = Report{Node: p.cfg.Self, Running: p.running, Last: p.last, IsRequested: time.Since(p.requested) < requestLifetime, Problem: p.problem}
	p.mu.Unlock()
	if r.Inventory, err = p.cfg.Inventory(ctx); err != nil || r.Running == nil {
		return r, err
	}
	r.Replicas = slices.Clone(r.Replicas)
	for i, replica := range r.Replicas {
		if noted, ok := r.Running.PointsMS[replica.Shard]; ok {
			r.Replicas[i].PointMS = min(replica.PointMS, noted)
		}
	}
	if part := r.Running.partOf(p.cfg.Self.Store); part != nil {
		r.Map = part.Map
		r.Replicas, err = originals(r.Replicas, part)
	}
	return r, err
}

// fence durably makes this node a participant of an attempt, and stops its replication. It may be repeated.
func (p *Participant) fence(_ context.Context, a Attempt) (none struct{}, err error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	next := &Record{Attempt: a, Stage: Fenced}
	switch before := p.running; {
	case before.isOf(&a):
		p.requested = time.Now()
		return none, nil
	case p.isFinished || a.Epoch <= p.Last().Epoch:
		return none, errors.New("it has finished another failover")
	case a.To != p.cfg.Region || !a.includes(p.cfg.Self.Store) || a.ClusterID != p.cfg.Dir.Ident().ClusterID:
		return none, fmt.Errorf("it is not a node of this cluster in region %s", a.To)
	case before != nil && (a.Epoch <= before.Epoch || !slices.Contains(a.Replaces, before.ID)):
		return none, fmt.Errorf("it takes part in a competing failover, which %s has begun", before.Actor)
	case before != nil:
		next.PointsMS, next.Earlier = before.PointsMS, before.partOf(p.cfg.Self.Store)
	}
	if err := p.cfg.Dir.SaveFailover(next.encode()); err != nil {
		return none, err
	}
	if p.running == nil {
		p.cfg.Reopen(func() error { return nil })
	}
	p.running, p.requested, p.isCommitted, p.problem = next, time.Now(), false, ""
	p.cfg.Logger.Warn("this node is fenced for a failover, and stops replicating", "to", a.To, "epoch", a.Epoch, "failover", a.ID)
	return none, nil
}

var errReplaced = errors.New("another attempt has replaced this one")

// save durably stores the next state of the running attempt.
func (p *Participant) save(next Record) error {
	p.mu.Lock()
	defer p.mu.Unlock()
	if !p.running.isOf(&next.Attempt) {
		return errReplaced
	}
	if err := p.cfg.Dir.SaveFailover(next.encode()); err != nil {
		return err
	}
	p.running = &next
	return nil
}

// finish durably ends the running attempt, and reopens the node in the new history.
func (p *Participant) finish(a *Attempt) error {
	p.mu.Lock()
	defer p.mu.Unlock()
	if !p.running.isOf(a) {
		return errReplaced
	}
	if err := p.cfg.Dir.EndFailover(); err != nil {
		p.cfg.Fatal(fmt.Errorf("end the failover: %w", err)) // it is unknown which history the directory belongs to
	}
	p.isFinished = true
	p.cfg.Reopen(func() error { return nil })
	return nil
}

// PeerDiffers implements peer.MismatchFunc. A peer's certificate tells a participant that its attempt is committed, a new node which
// history it is joining, and any other node that it has been given up.
func (p *Participant) PeerDiffers(theirs peer.Failover, dialed bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	own, running := p.Last(), p.running.certified()
	isNewer := theirs.Epoch > own.Epoch || theirs.Epoch > 0 && theirs.ClusterID != own.ClusterID
	switch {
	case !isNewer:
	case theirs == running:
		p.isCommitted = true
	case p.running == nil && p.cfg.IsNew():
		if dialed { // only the nodes that it dials decide its cluster
			p.cfg.Reopen(func() error { return p.adopt(theirs) })
		}
	case theirs.ClusterID == p.cfg.Dir.Ident().ClusterID && theirs.Epoch >= running.Epoch:
		p.cfg.Reopen(func() error { return p.refuseDirectory(theirs) })
	}
}

func (p *Participant) adopt(f peer.Failover) error {
	if !p.cfg.IsNew() { // it has joined another node in the meantime
		return nil
	}
	p.cfg.Logger.Info("the cluster has had a failover; opening again to join its current history", "epoch", f.Epoch)
	adopted := Record{Attempt: Attempt{Failover: control.Failover{Epoch: f.Epoch, ID: f.ID}, ClusterID: f.ClusterID}}
	return p.cfg.Dir.AdoptFailover(adopted.encode())
}

func (p *Participant) refuseDirectory(f peer.Failover) error {
	return fmt.Errorf("data directory %s: %w", p.cfg.Dir, p.cfg.Dir.RefusePermanently(fmt.Sprintf(
		"the cluster has failed over without this node (epoch %d), so the directory can never rejoin; it is preserved, and may hold writes "+
			"that the cluster has lost; move it aside, and start this node with an empty directory and with --join naming the new home", f.Epoch)))
}
