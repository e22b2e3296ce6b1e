// Package archiver adds a running cluster's data to a continuous archive, whose files package archive defines. Package node runs one
// Archiver on every node that has --archive-to. docs/adr/0047-continuous-archive.md gives the reasons for the design.
//
// An Archiver has four goroutines, so that a slow one does not delay the others:
//
//	logWriter      each round, uploads one segment with the new entries of the shards led here; on the controller, also the control records
//	baseUploader   uploads snapshots of the shards led here, one at a time
//	pruner         on the controller, looks for lost files and earlier keys, and removes what the retention no longer needs
//	monitor        passes the archived indexes to the replicas' holds, and raises the alarm; it never waits for the archive
//
// They share a ledger of what the archive is known to have. Nodes broadcast their ledgers, so a new leader continues where the last
// one stopped, and every node can work out the recovery point. A ledger only ever understates: the cost of a lost message is that
// some entries are uploaded twice.
//
// The methods of an Archiver are safe for concurrent use.
//
// The package is not stable: any release may change it.
package archiver

import (
	"context"
	"fmt"
	"log/slog"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/carillon-scheduler/carillon/backup/archive"
	"github.com/carillon-scheduler/carillon/backup/objstore"
	"github.com/carillon-scheduler/carillon/control"
	"github.com/carillon-scheduler/carillon/node/internal/alarm"
	"github.com/carillon-scheduler/carillon/node/internal/cluster"
	"github.com/carillon-scheduler/carillon/node/internal/hosted"
	"github.com/carillon-scheduler/carillon/node/internal/loop"
	"github.com/carillon-scheduler/carillon/node/replica"
)

// Plane is the part of the control plane that an Archiver uses.
type Plane interface {
	control.RecordPlane
	ReadSnapshot(ctx context.Context, previous *control.Snapshot) (*control.Snapshot, error)
}

// Config is what New needs. All fields are required, but Keys may be zero.
type Config struct {
	// OpenLocation returns the location without connecting to it. warn is for requests that have failed and will be repeated.
	OpenLocation func(warn func(format string, args ...any)) (objstore.Location, error)
	Keys         archive.Keys
	// Every is the real time between two rounds. BaseEvery and Retention are measured by the node's clock.
	Every, BaseEvery, Retention time.Duration

	Node, ClusterID, Version  string
	Clustered, IsClockVirtual bool
	Local                     *hosted.Shards
	Plane                     Plane
	Peers                     *cluster.Peers
	Gossip                    *cluster.Gossip
	Alarms                    *alarm.Board
	IsController              func() bool
	// IsDiskLow reports whether the data directory's disk is at its reserve.
	IsDiskLow func() bool
	Logger    *slog.Logger
}

// shared is what the goroutines of an Archiver have in common.
type shared struct {
	Config
	location objstore.Location
	ledger   ledger
	reports  reports
	failures failures
	// history is the one that this node writes to, or nil until it has found the cluster's history at its location.
	history atomic.Pointer[archive.History]
	// key is never nil.
	key atomic.Pointer[keyState]
	// roundMS is the time of the last round if that succeeded, and otherwise 0.
	roundMS atomic.Int64
	// uploading is the shard whose base this node is uploading, and uploaded the last one whose base it has finished.
	uploading, uploaded atomic.Uint32
	uploadedBytes       atomic.Uint64

	wakeLog, wakeBases, wakePruner loop.Signal
}

// Archiver is one node's part in the continuous archive.
type Archiver struct {
	shared  *shared
	log     *logWriter
	monitor *monitor
}

// New returns an Archiver that has not contacted its location. It must be called before the replicas and the gossip run.
func New(cfg Config) (_ *Archiver, err error) {
	s := &shared{Config: cfg, wakeLog: loop.NewSignal(), wakeBases: loop.NewSignal(), wakePruner: loop.NewSignal()}
	s.failures.logger = cfg.Logger
	s.key.Store(&keyState{id: cfg.Keys.ID()})
	s.location, err = cfg.OpenLocation(func(format string, args ...any) { s.failures.set(writingLog, fmt.Errorf(format, args...)) })
	if err != nil {
		return nil, err
	}
	if !cfg.Keys.Encrypts() {
		cfg.Logger.Warn("the archive is not encrypted; add --archive-recipient to encrypt it", "location", s.location.String())
	}
	if cfg.Clustered {
		s.joinGossip()
	}
	return &Archiver{shared: s, log: newLogWriter(s), monitor: newMonitor(s)}, nil
}

// Run archives until ctx ends. It never fails, because a failing archive must not stop jobs.
func (a *Archiver) Run(ctx context.Context) error {
	var all sync.WaitGroup
	for _, run := range []func(context.Context){a.log.run, newBaseUploader(a.shared).run, newPruner(a.shared).run, a.monitor.run} {
		all.Go(func() { run(ctx) })
	}
	all.Wait()
	return nil
}

// Flush archives everything that the shards led here have applied, and waits for the bases that this needs. It gives up at the
// first failure, or when ctx ends. Run and the replicas must still be running.
func (a *Archiver) Flush(ctx context.Context) {
	s := a.shared
	awaitsBase := func() bool {
		return slices.ContainsFunc(s.led(), func(id uint32) bool { return s.ledger.of(id).awaitsBase() })
	}
	if !a.log.flush(ctx) || !slices.ContainsFunc(s.led(), func(id uint32) bool { return !s.ledger.of(id).isRestorable(s.roundMS.Load()) }) {
		return
	}
	if loop.Until(ctx, func() bool { return !awaitsBase() }) == nil {
		a.log.flush(ctx)
	}
}

// MayRetire reports whether the archive can do without this node's replica of a shard that has been split.
func (a *Archiver) MayRetire(parent uint32) bool {
	status, _ := a.shared.Local.Host.StatusOf(parent)
	return status.Hold.Dropped || !a.shared.owesSeal(status)
}

// owesSeal reports whether a replica is sealed, and may have entries up to its seal that the archive needs.
func (s *shared) owesSeal(status replica.Status) bool {
	return status.Split.Sealed && s.ledger.needsSeal(status.Shard)
}

// led returns the shards that this node serves as their leader.
func (s *shared) led() (shards []uint32) {
	for _, status := range s.Local.Host.Status() {
		if status.Established {
			shards = append(shards, status.Shard)
		}
	}
	return shards
}

// announce broadcasts this node's report soon.
func (s *shared) announce() { s.Gossip.Changed(cluster.KindArchive) }
