package etcdplane

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"path/filepath"
	"slices"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/server/v3/storage/wal"
	"go.etcd.io/etcd/server/v3/storage/wal/walpb"
	"go.etcd.io/raft/v3/raftpb"
	"go.uber.org/zap"

	"github.com/carillon-scheduler/carillon/control"
	"github.com/carillon-scheduler/carillon/shard"
	"github.com/carillon-scheduler/carillon/shard/backend"
)

// This file recovers a control plane that has permanently lost its majority, by making the surviving member its only
// one. No node may be running on the directory.

// replayTimeout bounds how long a member may take to replay its log, which needs no other member.
const replayTimeout = 30 * time.Second

// Remains is the control plane state that survives in one member's directory.
type Remains struct {
	// Self is the surviving member, and Members are all members, including Self.
	Self    control.Member
	Members []control.Member
	View    control.View
	// Splits are the splits that have been published.
	Splits []shard.Split
}

// ReadRemains reads the state in a member's directory without contacting other members or changing that state.
// cfg.PeerURL and cfg.InitialCluster must be empty. No other member may start in this process meanwhile, because etcd
// exposes the raft status only of the member that started last. Errors: ErrRemoved.
func ReadRemains(ctx context.Context, cfg ServerConfig) (Remains, error) {
	r, err := readRemains(ctx, cfg)
	if err != nil {
		return Remains{}, fmt.Errorf("read control plane in %s: %w", cfg.Dir, err)
	}
	return r, nil
}

func readRemains(ctx context.Context, cfg ServerConfig) (Remains, error) {
	s, err := openSurvivor(cfg, false)
	if err != nil {
		return Remains{}, err
	}
	defer s.Close()
	if err := s.awaitReplay(ctx); err != nil {
		return Remains{}, err
	}
	r := Remains{Members: s.LocalMembers()}
	i := slices.IndexFunc(r.Members, func(m control.Member) bool { return m.ID == s.MemberID() })
	if i < 0 {
		return Remains{}, control.ErrRemoved
	}
	r.Self = r.Members[i]
	switch m, err := readMap(ctx, s.client, clientv3.WithSerializable()); {
	case err == nil:
		r.Splits = m.Splits
	case !errors.Is(err, control.ErrNoMap):
		return Remains{}, err
	}
	r.View, err = readPlacement(ctx, s.client, clientv3.WithSerializable())
	return r, err
}

// openSurvivor starts etcd without any connection to other members. If alone is true, it makes itself the only member.
// It then drops the log entries that it does not know to be committed and removes all other members, whose ids are
// rejected permanently. It keeps its own id. If this is interrupted, it must be repeated.
func openSurvivor(cfg ServerConfig, alone bool) (*Server, error) {
	if err := cfg.validate(); err != nil {
		return nil, err
	}
	cfg.QuotaBytes = cmp.Or(cfg.QuotaBytes, DefaultQuotaBytes)
	etcdConfig, err := cfg.embedded()
	if err != nil {
		return nil, err
	}
	etcdConfig.ForceNewCluster = alone
	return launch(cfg, etcdConfig)
}

// awaitReplay waits until the member has applied every entry that it knows to be committed.
func (s *Server) awaitReplay(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, replayTimeout)
	defer cancel()
	tick := time.NewTicker(electEvery)
	defer tick.Stop()
	server := s.etcd.Server
	for {
		if at := server.AppliedIndex(); at > 0 && at >= server.CommittedIndex() && raftCaughtUp(server) {
			return nil
		}
		select {
		case <-ctx.Done():
			return fmt.Errorf("wait until its log is applied: %w", ctx.Err())
		case <-server.StopNotify():
			return control.ErrRemoved
		case <-tick.C:
		}
	}
}

// Rescue describes the surviving store of a cluster.
type Rescue struct {
	// Store is the surviving store, and Replicas holds its replicas by shard. Each becomes its shard's only replica.
	Store    string
	Replicas map[uint32]Survivor
	// Splits are all splits that have led to those shards. The store has finished them, and gives up any other.
	Splits []shard.Split
}

// Survivor is the surviving replica of a group.
type Survivor struct {
	// RID is the replica's id. If it is 0, no replica survived and the shard is recreated with the next unused id.
	RID uint64
	// Gen is the replica's generation and LastRID the highest replica id that it knows of. They are needed because the
	// etcd member's records may be out of date.
	Gen     uint64
	LastRID uint64
}

// RescueMember makes the member in cfg's directory the only one and declares all other stores gone. It places every
// shard on the surviving store alone, with a generation above any that was desired or published, and returns those
// placements.
//
// If it does not complete, it must be repeated before the replicas run. As in ReadRemains, cfg.PeerURL and
// cfg.InitialCluster must be empty.
func RescueMember(ctx context.Context, cfg ServerConfig, r Rescue) ([]control.Shard, error) {
	shards, err := rescueMember(ctx, cfg, r)
	if err != nil {
		return nil, fmt.Errorf("rescue control plane in %s: %w", cfg.Dir, err)
	}
	return shards, nil
}

func rescueMember(ctx context.Context, cfg ServerConfig, r Rescue) ([]control.Shard, error) {
	remains, err := readRemains(ctx, cfg)
	if err != nil {
		return nil, err
	}
	if remains.Self.Learner {
		return nil, errors.New("its etcd member is a learner, and only a voter can become the only member")
	}
	if err := commitLog(cfg.Dir); err != nil {
		return nil, fmt.Errorf("commit its log: %w", err)
	}
	s, err := openSurvivor(cfg, true)
	if err != nil {
		return nil, err
	}
	defer s.Close()
	if err := s.awaitReady(ctx); err != nil {
		return nil, err
	}
	if members := s.LocalMembers(); len(members) != 1 || members[0].Learner {
		return nil, fmt.Errorf("its members are %+v, but it must be the only voter", members)
	}
	if err := s.space.reclaim(ctx); err != nil {
		return nil, err
	}
	if err := r.endSplits(ctx, s, cfg.Logger); err != nil {
		return nil, err
	}
	if err := endArchiveHistory(ctx, s, cfg.Logger); err != nil {
		return nil, err
	}
	view, err := readPlacement(ctx, s.client)
	if err != nil {
		return nil, err
	}
	ops, shards, err := r.plan(view)
	if err != nil {
		return nil, err
	}
	if view.Regions.IsSet() {
		ops = append(ops, clientv3.OpPut(keyRegions, control.EncodeJSON(regionsOfSurvivor(view, r.Store))))
	}
	for chunk := range slices.Chunk(ops, bootstrapPerTxn) {
		if _, err := s.client.Txn(ctx).Then(chunk...).Commit(); err != nil {
			return nil, control.Unavailable(err)
		}
	}
	return shards, nil
}

// endSplits brings the map up to date with the surviving store, and leaves no split running.
func (r Rescue) endSplits(ctx context.Context, s *Server, logger *slog.Logger) error {
	plane, err := NewEtcd(EtcdConfig{Server: s, Logger: logger})
	if err != nil {
		return err
	}
	if err := plane.publishMissing(ctx, r.Splits); err != nil {
		return err
	}
	record, m, err := plane.GetSplit(ctx)
	switch {
	case errors.Is(err, control.ErrNoMap):
		return nil // the store continues with its own copy
	case err != nil:
		return err
	case len(m.Splits) > len(r.Splits):
		return errors.New("the end of its log has published another split; run the rescue again to include it")
	case record.IsOpen():
		record.Phase, record.Message = backend.SplitCancelled, "the cluster was rescued"
	case record.IsRunning():
		record.Phase, record.Message = backend.SplitDone, ""
	default:
		return nil
	}
	return plane.PutSplit(ctx, record)
}

// endArchiveHistory makes the cluster begin a new history in its archive, because the lost stores may have archived entries whose
// indexes it will use again.
func endArchiveHistory(ctx context.Context, s *Server, logger *slog.Logger) error {
	plane, err := NewEtcd(EtcdConfig{Server: s, Logger: logger})
	if err != nil {
		return err
	}
	target, err := control.GetArchiveTarget(ctx, plane)
	if err != nil || target.History == "" {
		return err
	}
	target.History = ""
	return control.PutArchiveTarget(ctx, plane, target)
}

// plan returns the writes of a rescue and the resulting placements. The writes are safe to repeat.
func (r Rescue) plan(v control.View) (ops []clientv3.Op, shards []control.Shard, err error) {
	for _, s := range v.Wanted {
		left, ok := r.Replicas[s.ID]
		if !ok {
			return nil, nil, fmt.Errorf("no replica is left of shard %d", s.ID)
		}
		next := control.Shard{
			ID: s.ID, Gen: max(s.Gen, v.Actual[s.ID].Gen, left.Gen) + 1, NextRID: max(s.NextRID, left.RID+1, left.LastRID+1),
		}
		if left.RID == 0 {
			left.RID = next.NextRID
			next.NextRID++
		}
		next.Replicas = []control.Replica{{RID: left.RID, Store: r.Store}}
		shards = append(shards, next)
		ops = append(ops, clientv3.OpPut(shardKey(keyShards, s.ID), control.EncodeJSON(shardRecordOf(next))))
	}
	for _, s := range v.Stores {
		if s.UUID != r.Store {
			ops = append(ops, putGone(s.StoreRecord), clientv3.OpDelete(keyLive+s.UUID))
		}
	}
	// Delete the election key, or the previous controller would hold it until its lease expired.
	return append(ops, clientv3.OpDelete(keyTerm)), shards, nil
}

// regionsOfSurvivor ends any switchover, with the home in the surviving store's region.
func regionsOfSurvivor(v control.View, store string) control.Regions {
	r := v.Regions
	if slices.ContainsFunc(v.Stores, func(s control.StoreView) bool { return s.UUID == store && r.IsStandby(s.Locality) }) {
		r = control.SwapRegions(r)
	}
	r.Switchover, r.SwitchedMS = nil, 0
	return r
}

// commitLog marks the entries in a member's log as committed. They may have been committed without this member's
// knowledge, and no other member is left to confirm it. It stops before the first membership change, which would refer
// to lost members.
func commitLog(dir string) (err error) {
	path := filepath.Join(dir, "member", "wal")
	snapshots, err := wal.ValidSnapshotEntries(zap.NewNop(), path)
	if err != nil {
		return err
	}
	at := &walpb.Snapshot{}
	if n := len(snapshots); n > 0 {
		at = snapshots[n-1]
	}
	log, err := wal.Open(zap.NewNop(), path, at)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, log.Close()) }() // Close flushes the write
	_, state, entries, err := log.ReadAll()
	if err != nil {
		return err
	}
	last := state.GetCommit()
	for _, e := range entries {
		if e.GetIndex() <= last {
			continue
		}
		if e.GetType() != raftpb.EntryNormal {
			break
		}
		last = e.GetIndex()
	}
	if last == state.GetCommit() {
		return nil
	}
	state.Commit = &last
	return log.Save(state, nil)
}
