// Package export is the server's side of a backup. It serves the rows of shards in pages, from snapshots that stay open between
// calls, and the records of the control plane. The API handlers and other nodes call it concurrently.
//
// Pages are unary calls instead of one stream, so that each is authorized, bounded and retried like any other call, and so that a
// load balancer may send each to a different node.
//
// The package is not stable: any release may change it.
package export

import (
	"context"
	"crypto/rand"
	"encoding/binary"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/carillon-scheduler/carillon/fsm/keys"
	"github.com/carillon-scheduler/carillon/fsm/result"
	"github.com/carillon-scheduler/carillon/fsm/rows"
	"github.com/carillon-scheduler/carillon/node/internal/gateway"
	"github.com/carillon-scheduler/carillon/node/internal/hosted"
	"github.com/carillon-scheduler/carillon/node/internal/loop"
	"github.com/carillon-scheduler/carillon/node/replica"
	"github.com/carillon-scheduler/carillon/node/route"
	clusterv1 "github.com/carillon-scheduler/carillon/proto/carillon/cluster/v1"
	"github.com/carillon-scheduler/carillon/shard"
	"github.com/carillon-scheduler/carillon/store"
)

const (
	// pageBytes is the size at which a page ends.
	pageBytes = 1 << 20
	// maxSnapshots limits the open snapshots of a node, and idleTimeout how long one stays open without being read. A snapshot keeps
	// compactions from discarding overwritten rows.
	maxSnapshots = 32
	idleTimeout  = time.Minute
)

// exported are the ranges of keys in a backup: all replicated rows except events.
var exported = [][2][]byte{{{'a'}, {keys.KindEvent}}, {{keys.KindEvent + 1}, {'z' + 1}}}

// errGone makes the caller export the shard again from its first page.
var errGone = gateway.Refuse(result.Aborted, "page_token",
	"the snapshot is gone, because its node is unreachable or it was not read for a minute; export the shard again")

// snapshot is an open snapshot of one shard.
type snapshot struct {
	id    string
	shard uint32
	// index, timeMS, level and jobs describe it in every page.
	index  uint64
	timeMS int64
	level  uint32
	jobs   uint64

	// lastRead and finished are guarded by Snapshots.mu. A finished snapshot stays open in case its last page is requested again.
	lastRead time.Time
	finished bool

	// mu is held while rows is read. rows is nil once it is closed.
	mu   sync.Mutex
	rows store.Snapshot
}

// Snapshots holds the open snapshots of this node's replicas. Run must be running.
type Snapshots struct {
	Local *hosted.Shards

	mu sync.Mutex
	// open is ordered by age. Lock order: Snapshots.mu, then snapshot.mu.
	open    []*snapshot
	stopped bool
}

// Page returns the page that req names, and first takes a snapshot if it names none.
func (ss *Snapshots) Page(ctx context.Context, req *clusterv1.ExportRowsRequest) (*clusterv1.ExportRowsResponse, error) {
	id := req.Snapshot
	if id == "" {
		s, err := ss.take(ctx, req.Shard)
		if err != nil {
			return nil, err
		}
		if err := ss.add(s); err != nil {
			return nil, errors.Join(err, s.close())
		}
		id = s.id
	}
	s := ss.touch(req.Shard, id, false)
	if s == nil {
		return nil, errGone
	}
	res, next, err := s.page(req.Start)
	switch {
	case err != nil:
		return nil, err
	case next == nil:
		ss.touch(req.Shard, id, true)
	default:
		res.Next = &clusterv1.ExportRowsRequest{Store: ss.Local.Store, Shard: req.Shard, Snapshot: id, Start: next}
	}
	return res, nil
}

// voter returns the id of this node's replica of a shard, or 0 unless that is a voter.
func (ss *Snapshots) voter(shard uint32) uint64 {
	if s, _ := ss.Local.Host.StatusOf(shard); slices.Contains(s.Conf.Voters, s.ReplicaID) {
		return s.ReplicaID
	}
	return 0
}

// take opens a snapshot that includes everything that was acknowledged before the call.
func (ss *Snapshots) take(ctx context.Context, shardID uint32) (*snapshot, error) {
	s := &snapshot{id: rand.Text(), shard: shardID, timeMS: ss.Local.Clock.Now()}
	moved := &shard.Unavailable{Reason: fmt.Sprintf("the replica of shard %d is being moved", shardID), RetryAfter: time.Second}
	replicaID := ss.voter(shardID)
	if replicaID == 0 {
		return nil, moved
	}
	err := ss.Local.Host.Read(ctx, shardID, false)
	if err != nil {
		return nil, route.APIError(err)
	}
	if s.rows, err = ss.Local.Engine.NewSnapshot(); err != nil {
		return nil, err
	}
	r := store.NewReader(s.rows, shardID)
	meta := rows.ReadMeta(r)
	s.level, s.jobs = max(1, meta.GetLevel()), meta.GetJobs()
	s.index, err = replica.AppliedIndex(s.rows, shardID)
	if err = errors.Join(err, r.Err()); ss.voter(shardID) != replicaID {
		err = moved // its rows may have been deleted before the snapshot
	} else if split := rows.SealOf(r); split != nil { // its children may have acknowledged more
		err = &shard.Retired{Shard: shardID, Version: split.MapVersion}
	}
	if err != nil {
		return nil, errors.Join(err, s.close())
	}
	return s, nil
}

// add registers a snapshot. At the limit, it closes the oldest finished one.
func (ss *Snapshots) add(s *snapshot) error {
	ss.mu.Lock()
	defer ss.mu.Unlock()
	if ss.stopped {
		return &shard.Unavailable{Reason: "the node is stopping", RetryAfter: time.Second}
	}
	if i := slices.IndexFunc(ss.open, func(s *snapshot) bool { return s.finished }); i >= 0 && len(ss.open) == maxSnapshots {
		oldest := ss.open[i]
		if err := ss.closeLocked(func(s *snapshot) bool { return s == oldest }); err != nil {
			return err
		}
	}
	if len(ss.open) == maxSnapshots {
		return &shard.Overloaded{Reason: fmt.Sprintf("%d shards are already being exported from this node", maxSnapshots), RetryAfter: 5 * time.Second}
	}
	s.lastRead = time.Now()
	ss.open = append(ss.open, s)
	return nil
}

// touch records a read of a snapshot and returns it, or nil if it is not open.
func (ss *Snapshots) touch(shard uint32, id string, finished bool) *snapshot {
	ss.mu.Lock()
	defer ss.mu.Unlock()
	for _, s := range ss.open {
		if s.id == id && s.shard == shard {
			s.lastRead, s.finished = time.Now(), finished
			return s
		}
	}
	return nil
}

// Run closes idle snapshots until ctx ends, and then all of them.
func (ss *Snapshots) Run(ctx context.Context) (err error) {
	for err == nil && loop.Sleep(ctx, idleTimeout/6) == nil {
		err = ss.closeIdle(time.Now())
	}
	ss.mu.Lock()
	defer ss.mu.Unlock()
	ss.stopped = true
	return errors.Join(err, ss.closeLocked(func(*snapshot) bool { return true }))
}

func (ss *Snapshots) closeIdle(now time.Time) error {
	ss.mu.Lock()
	defer ss.mu.Unlock()
	return ss.closeLocked(func(s *snapshot) bool { return now.Sub(s.lastRead) > idleTimeout })
}

func (ss *Snapshots) closeLocked(selected func(*snapshot) bool) (err error) {
	ss.open = slices.DeleteFunc(ss.open, func(s *snapshot) bool {
		if !selected(s) {
			return false
		}
		err = errors.Join(err, s.close())
		return true
	})
	return err
}

func (s *snapshot) close() error {
	s.mu.Lock()
	defer s.mu.Unlock()
	rows := s.rows
	s.rows = nil
	return rows.Close()
}

// page reads rows from start on. next is the first key of the following page, or nil after the last.
func (s *snapshot) page(start []byte) (res *clusterv1.ExportRowsResponse, next []byte, err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.rows == nil {
		return nil, nil, errGone
	}
	res = &clusterv1.ExportRowsResponse{Index: s.index, TimeMs: s.timeMS, Level: s.level, Jobs: s.jobs}
	rows := store.NewReader(s.rows, s.shard)
	for i := 0; i < len(exported) && next == nil; i++ {
		rows.Scan([]byte(max(string(start), string(exported[i][0]))), exported[i][1], func(key, value []byte) bool {
			if len(res.Rows) >= pageBytes {
				next = key
				return false
			}
			res.Rows = append(binary.AppendUvarint(res.Rows, uint64(len(key))), key...)
			res.Rows = append(binary.AppendUvarint(res.Rows, uint64(len(value))), value...)
			res.RowCount++
			return true
		})
	}
	return res, next, rows.Err()
}
