package etcdplane

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"go.etcd.io/etcd/server/v3/etcdserver"
	"go.etcd.io/etcd/server/v3/storage/mvcc"

	"github.com/carillon-scheduler/carillon/control"
)

const (
	// spaceCheckEvery is how often a member compares the size of its database with its quota. The check reads only memory.
	spaceCheckEvery = 2 * time.Second
	// reclaimTimeout bounds the requests of one attempt to reclaim space.
	reclaimTimeout = 30 * time.Second
	// reclaimRetry is the pause before a database that stayed large is defragmented again without its quota being reached.
	reclaimRetry = time.Minute
)

// errDatabaseFull means that the current values alone fill the database, so that no compaction can make room.
var errDatabaseFull = errors.New("the control plane's database is full")

// spaceReclaimer keeps a member's database below its quota. etcd refuses all writes once any member has reached the quota,
// and neither frees the space nor clears that alarm by itself. Only one goroutine may use a spaceReclaimer at a time.
type spaceReclaimer struct {
	server *etcdserver.EtcdServer
	gate   *stopGate
	quota  int64
	logger *slog.Logger
	// lastRevision and lastTime are those of the latest defragmentation.
	lastRevision int64
	lastTime     time.Time
}

// reclaim compacts and defragments the database if it is three quarters full or an alarm blocks writes, and then clears the
// alarms. That takes a majority of the members. Errors: errDatabaseFull, ErrUnavailable.
func (r *spaceReclaimer) reclaim(ctx context.Context) error {
	err := r.gate.do(ctx, r.reclaimIfDue)
	if errors.Is(err, rpctypes.ErrGRPCStopped) {
		return control.Unavailable(err)
	}
	return err
}

func (r *spaceReclaimer) reclaimIfDue(ctx context.Context) error {
	if !r.due() {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, reclaimTimeout)
	defer cancel()
	before := r.size()
	if err := r.shrink(ctx); err != nil {
		return err
	}
	if after := r.size(); after > r.writableSize() {
		return fmt.Errorf("%w: its current keys take %d KiB of %d KiB; delete the keys that were written through --etcd-socket, "+
			"or, on a single node, move the etcd directory away so that it is rebuilt from the shards",
			errDatabaseFull, after>>10, r.quota>>10)
	}
	// The alarms of other members are cleared too, because those may be down or removed. One that is still full raises its own again.
	for _, alarm := range r.alarms() {
		request := &pb.AlarmRequest{Action: pb.AlarmRequest_DEACTIVATE, MemberID: alarm.GetMemberID(), Alarm: alarm.GetAlarm()}
		if _, err := r.server.Alarm(ctx, request); err != nil {
			return fmt.Errorf("clear the NOSPACE alarm: %w", control.Unavailable(err))
		}
	}
	r.logger.Info("compacted and defragmented the control plane's database", "bytes_before", before, "bytes", r.size(), "quota", r.quota)
	return nil
}

// due reports whether reclaiming is needed and can achieve more than the last attempt did.
func (r *spaceReclaimer) due() bool {
	size, rested := r.size(), time.Since(r.lastTime) >= reclaimRetry
	if len(r.alarms()) > 0 {
		return rested || r.server.KV().Rev() != r.lastRevision || size <= r.writableSize()
	}
	return rested && size > r.quota-r.quota/4
}

// shrink drops all but the current revision, and returns the free pages to the file system. Watches that are behind start again.
func (r *spaceReclaimer) shrink(ctx context.Context) error {
	revision := r.server.KV().Rev()
	// If another member has compacted already, this still waits until that compaction has finished here.
	_, err := r.server.Compact(ctx, &pb.CompactionRequest{Revision: revision, Physical: true})
	if err != nil && !errors.Is(err, mvcc.ErrCompacted) {
		return fmt.Errorf("compact the control plane's database: %w", control.Unavailable(err))
	}
	r.lastRevision, r.lastTime = revision, time.Now()
	if err := r.server.Defragment(); err != nil {
		return fmt.Errorf("defragment the control plane's database: %w", control.Unavailable(err))
	}
	return nil
}

// writableSize is the largest size at which alarms are cleared. Without some headroom the next write would raise them again.
func (r *spaceReclaimer) writableSize() int64 { return r.quota - r.quota/20 }

func (r *spaceReclaimer) size() int64 { return r.server.Backend().Size() }

func (r *spaceReclaimer) alarms() []*pb.AlarmMember {
	return slices.DeleteFunc(r.server.Alarms(), func(a *pb.AlarmMember) bool { return a.GetAlarm() != pb.AlarmType_NOSPACE })
}

// reclaimOrWarn is reclaim for callers that try again later.
func (r *spaceReclaimer) reclaimOrWarn(ctx context.Context) {
	if err := r.reclaim(ctx); err != nil && ctx.Err() == nil {
		r.logger.Warn("could not reclaim space in the control plane's database", "error", err)
	}
}
