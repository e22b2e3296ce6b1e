// Package rescue rebuilds a cluster from the disk of one node, for carillon cluster rescue. It works offline, on the data directory of
// a stopped node, and is not safe for concurrent use.
//
// The package is not stable: any release may change it.
package rescue

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/carillon-scheduler/carillon/control"
	"github.com/carillon-scheduler/carillon/control/etcdplane"
	"github.com/carillon-scheduler/carillon/fsm/rows"
	"github.com/carillon-scheduler/carillon/internal/base/nodeerr"
	"github.com/carillon-scheduler/carillon/node/internal/audit"
	"github.com/carillon-scheduler/carillon/node/internal/datadir"
	"github.com/carillon-scheduler/carillon/node/internal/hosted"
	"github.com/carillon-scheduler/carillon/node/internal/recovery"
	"github.com/carillon-scheduler/carillon/node/replica"
	"github.com/carillon-scheduler/carillon/shard"
	"github.com/carillon-scheduler/carillon/store"
)

// Rescue turns one surviving disk into a cluster of one node, after the disks of a majority are permanently lost. It holds the
// lock on the data directory from Open until Close, so no node can run on it. It is not safe for concurrent use.
type Rescue struct {
	// Found describes the data directory as Open found it.
	Found Findings

	logger *slog.Logger
	fatal  func(error)
	dir    *datadir.Dir
	engine *store.Pebble
	slots  *shard.Map
	// replicas are the local replicas that can be rescued, and remains is the cluster state in the local etcd member.
	replicas []replica.ReplicaState
	remains  etcdplane.Remains
	// lost holds the shards without such a replica, with what is known locally about their replica ids.
	lost map[uint32]etcdplane.Survivor
	// issued is the highest fencing or incarnation number of any local replica.
	issued uint64
	// fork is the latest fork among their event logs.
	fork recovery.Fork
}

// Findings describes what a rescue found in the data directory.
type Findings struct {
	Cluster string `json:"clusterId"`
	Node    string `json:"node"`
	Store   string `json:"storeId"`
	// Begun reports that an earlier rescue was interrupted.
	Begun bool `json:"begun"`
	// Others are the stores that the rescue will declare gone.
	Others []Store `json:"others"`
	Shards []Shard `json:"shards"`
	// Refused explains why no rescue is possible, even if lost shards are accepted. It is empty if one is possible.
	Refused string `json:"refused,omitempty"`
}

// Store describes a store that the rescue gives up.
type Store struct {
	Node    string `json:"node"`
	Store   string `json:"storeId"`
	Address string `json:"address"`
	// Control reports whether the store has a control plane member.
	Control bool `json:"control"`
}

// Shard describes one shard on the surviving disk.
type Shard struct {
	Shard   uint32 `json:"shard"`
	Replica uint64 `json:"replica"`
	// Voters are the nodes of which a majority had to acknowledge each write. A voter whose name is unknown is given by its store
	// or replica id.
	Voters []string `json:"voters"`
	// LogEnd is the index of the last log entry on this disk, Commit of the last one known to be committed, and Applied of the
	// last one applied to the rows.
	LogEnd  uint64 `json:"logEnd"`
	Commit  uint64 `json:"commit"`
	Applied uint64 `json:"applied"`
	// Lost explains why the shard cannot be rescued from this disk and can only be recreated empty. It is empty otherwise.
	Lost string `json:"lost,omitempty"`
}

// Open locks a data directory and inspects it without changing it. A directory that cannot be rescued is reported in
// Rescue.Found, not as an error. If a node is running on it, the error wraps nodeerr.ErrDataDirInUse.
//
// keyFile is the key file of an encrypted directory, and is empty otherwise. exit ends the process if storage fails. If it is nil,
// the rescue panics instead.
func Open(ctx context.Context, dataDir, keyFile string, logger *slog.Logger, exit func(code int)) (*Rescue, error) {
	terminator := &datadir.Terminator{Logger: logger, Exit: exit, Remedy: "rescue another node, or restore the whole data directory from a backup"}
	r := &Rescue{logger: logger, fatal: terminator.StorageFailed}
	if err := r.open(ctx, dataDir, keyFile); err != nil {
		return nil, errors.Join(err, r.Close())
	}
	return r, nil
}

func (r *Rescue) open(ctx context.Context, dataDir, keyFile string) error {
	keys, err := datadir.LoadKeyFile(keyFile)
	if err != nil {
		return err
	}
	if r.dir, err = datadir.OpenExisting(dataDir); err != nil {
		return err
	}
	encryption, err := r.dir.Unlock(keys)
	if err != nil {
		return err
	}
	ident := r.dir.Ident()
	r.Found = Findings{
		Cluster: ident.ClusterID, Node: ident.Name, Store: ident.StoreUUID, Begun: r.dir.RescueBegun(),
		Others: []Store{}, Shards: []Shard{},
	}
	r.engine, err = replica.OpenStore(r.dir.PebbleDir(), store.Options{
		Logger: r.logger, OnFatal: r.fatal, EncryptionKey: encryption.StoreKey(),
	})
	if err != nil {
		return err
	}
	if r.slots, err = hosted.LoadMap(r.engine); err != nil {
		return err
	}
	holds, err := etcdplane.HoldsMember(r.dir.EtcdDir())
	if err != nil {
		return err
	}
	switch {
	case r.slots == nil:
		r.Found.Refused = "it has no shards"
		return nil
	case r.dir.FailoverBegun():
		r.Found.Refused = "it is part of an unfinished failover; start the node and run 'carillon region failover' again"
	case !holds:
		r.Found.Refused = "it has no member of the control plane; only a node that has one can be rescued"
	default:
		r.remains, err = etcdplane.ReadRemains(ctx, r.memberConfig())
		if err != nil && !errors.Is(err, control.ErrRemoved) {
			return err
		}
		r.Found.Refused = r.refuseMember(err)
	}
	for _, s := range r.remains.Splits {
		if err := r.addSplit(s); err != nil {
			return err
		}
	}
	return r.inspect()
}

// memberConfig configures the local etcd member so that no other node can reach it.
func (r *Rescue) memberConfig() etcdplane.ServerConfig {
	ident := r.dir.Ident()
	return etcdplane.ServerConfig{
		Dir: r.dir.EtcdDir(), Name: control.MemberName(ident.Name, ident.StoreUUID), Token: ident.ClusterID,
		OnFatal: r.fatal, Logger: r.logger,
	}
}

// refuseMember explains why the control plane member cannot be rescued, or returns "". err is the error from reading its data.
func (r *Rescue) refuseMember(err error) string {
	own := slices.IndexFunc(r.remains.View.Stores, func(s control.StoreView) bool { return s.UUID == r.Found.Store })
	switch {
	case err != nil:
		return "its member of the control plane was removed from the cluster"
	case r.remains.Self.Learner:
		return "its member of the control plane has no vote yet"
	case own < 0:
		return "the control plane does not know its store"
	case r.remains.View.Stores[own].State == control.StoreGone:
		return "its store was declared gone"
	}
	return ""
}

// inspect fills in r.Found by comparing the control plane's placement with the replicas on this disk.
func (r *Rescue) inspect() error {
	r.Found.Others, r.Found.Shards, r.replicas, r.lost = []Store{}, []Shard{}, nil, map[uint32]etcdplane.Survivor{}
	names := map[string]string{}
	for _, s := range r.remains.View.Stores {
		names[s.UUID] = s.Name
		if s.UUID == r.Found.Store || s.State == control.StoreGone {
			continue
		}
		own := func(m control.Member) bool { return m.Name == control.MemberName(s.Name, s.UUID) }
		r.Found.Others = append(r.Found.Others, Store{
			Node: s.Name, Store: s.UUID, Address: s.Addr, Control: slices.ContainsFunc(r.remains.Members, own),
		})
	}
	alone := len(r.remains.Members) == 1
	for _, id := range r.slots.Shards() {
		found, err := r.inspectShard(id, names)
		if err != nil {
			return err
		}
		r.Found.Shards = append(r.Found.Shards, found)
		alone = alone && found.Lost == "" && len(found.Voters) == 1
	}
	var known []uint32
	for _, s := range r.remains.View.Wanted {
		if r.slots.IsRetired(s.ID) { // its split has not been published
			known = append(known, r.slots.Descendants(s.ID)...)
		} else {
			known = append(known, s.ID)
		}
	}
	slices.Sort(known)
	switch {
	case r.Found.Refused != "":
	case !slices.Equal(known, r.slots.Shards()):
		r.Found.Refused = fmt.Sprintf("its control plane has %d shards, not the %d of its slot map", len(known), len(r.slots.Shards()))
	case alone && !r.Found.Begun:
		r.Found.Refused = "nothing needs rescuing: it is a cluster of its own; start it"
	case r.issued >= uint64(time.Now().UnixMicro()):
		r.Found.Refused = fmt.Sprintf("this machine's clock is behind the fencing numbers, which were issued after %s; correct the clock",
			time.UnixMicro(int64(r.issued)).UTC().Format(time.RFC3339))
	}
	return nil
}

// inspectShard describes the local replica of a shard. A replica that cannot be rescued is recorded as lost, and is not an error.
func (r *Rescue) inspectShard(shard uint32, names map[string]string) (Shard, error) {
	found := Shard{Shard: shard, Voters: []string{}}
	state, exists, err := r.loadHolder(shard)
	if err == nil && !exists {
		err = errors.New("it has no replica here")
	}
	if err != nil {
		found.Lost, r.lost[shard] = err.Error(), etcdplane.Survivor{}
		return found, nil
	}
	conf := state.Conf()
	for _, id := range slices.Compact(slices.Sorted(slices.Values(slices.Concat(conf.Voters, conf.Outgoing)))) {
		at := state.Stores[id]
		found.Voters = append(found.Voters, cmp.Or(names[at], at, fmt.Sprintf("replica %d", id)))
	}
	found.Replica, found.LogEnd, found.Commit, found.Applied = state.ID, state.LogEnd(), state.Commit(), state.Applied()
	if err := state.CanBeSole(); err != nil {
		found.Lost, r.lost[shard] = err.Error(), etcdplane.Survivor{Gen: state.Gen(), LastRID: state.LastID()}
		return found, nil
	}
	r.replicas = append(r.replicas, state)
	reader := store.NewReader(r.engine, state.Shard)
	meta := rows.ReadMeta(reader)
	r.issued, r.fork = max(r.issued, meta.GetFencing(), meta.GetIncarnation()), r.fork.Later(recovery.ForkOf(meta))
	return found, reader.Err()
}

// Run performs the rescue. It first rewrites the control plane to place every shard on this store alone, and then converts all
// shards at once. If acceptLost is set, shards that cannot be rescued are recreated empty. If the rescue is not possible, the
// error wraps nodeerr.ErrNoRescue.
//
// An interrupted rescue must be run again. No node starts on the directory until it has finished. Each run first leaves a
// record, which the node adds to the audit log when it starts.
func (r *Rescue) Run(ctx context.Context, acceptLost bool) error {
	if err := r.Possible(acceptLost); err != nil {
		return err
	}
	if err := audit.LeaveRecord(r.dir.String(), r.auditAction()); err != nil {
		return fmt.Errorf("begin rescue: %w", err)
	}
	if err := r.dir.BeginRescue(); err != nil {
		return fmt.Errorf("begin rescue: %w", err)
	}
	if err := r.finishSplits(acceptLost); err != nil {
		return err
	}
	wanted, err := r.rescueControl(ctx)
	if err != nil {
		return err
	}
	if err := r.rescueShards(wanted); err != nil {
		return err
	}
	if err := r.raiseFencing(); err != nil {
		return err
	}
	if err := datadir.RestartHistory(r.dir, r.engine); err != nil {
		return err
	}
	if err := r.dir.EndRescue(); err != nil {
		return fmt.Errorf("end rescue: %w", err)
	}
	return nil
}

// Possible returns an error that wraps nodeerr.ErrNoRescue if Run would refuse, and nil otherwise.
func (r *Rescue) Possible(acceptLost bool) error {
	refused := r.Found.Refused
	if refused == "" && len(r.lost) > 0 && !acceptLost {
		var shards []string
		for _, id := range slices.Sorted(maps.Keys(r.lost)) {
			shards = append(shards, fmt.Sprint(id))
		}
		refused = fmt.Sprintf("it has no usable replica of shards %s; pass --accept-lost-shards to recreate them empty",
			strings.Join(shards, ", "))
	}
	if refused != "" {
		return fmt.Errorf("%s: %w: %s", r.dir, nodeerr.ErrNoRescue, refused)
	}
	return nil
}

// rescueControl makes the local etcd member the whole control plane, and returns the new placement of the shards.
func (r *Rescue) rescueControl(ctx context.Context) ([]control.Shard, error) {
	left := etcdplane.Rescue{Store: r.Found.Store, Replicas: maps.Clone(r.lost), Splits: r.slots.Splits()}
	for _, state := range r.replicas {
		left.Replicas[state.Shard] = etcdplane.Survivor{RID: state.ID, Gen: state.Gen(), LastRID: state.LastID()}
	}
	return etcdplane.RescueMember(ctx, r.memberConfig(), left)
}

// rescueShards makes the local replica of each shard its only voter, recreating lost shards first.
func (r *Rescue) rescueShards(wanted []control.Shard) error {
	var soles []replica.Sole
	for _, want := range wanted {
		i := slices.IndexFunc(r.replicas, func(s replica.ReplicaState) bool { return s.Shard == want.ID })
		sole := replica.Sole{Store: r.Found.Store, Gen: want.Gen, Epoch: r.remains.View.Actual[want.ID].Epoch}
		if i >= 0 {
			sole.State = r.replicas[i]
		} else {
			var err error
			if sole.State, err = r.recreate(want); err != nil {
				return err
			}
		}
		soles = append(soles, sole)
	}
	return replica.MakeSole(r.engine, soles)
}

// raiseFencing makes every shard continue its fencing and incarnation numbers from the time in microseconds, because the lost disks
// may have issued higher numbers than this one knows of.
func (r *Rescue) raiseFencing() error {
	history := uint64(time.Now().UnixMicro())
	for _, shard := range r.slots.Shards() {
		if _, err := recovery.AdoptHistory(r.engine, shard, history); err != nil {
			return err
		}
	}
	return nil
}

// recreate creates an empty shard.
func (r *Rescue) recreate(want control.Shard) (replica.ReplicaState, error) {
	if err := recovery.Recreate(r.engine, r.slots, want.ID, want.Replicas[0].RID, r.fork); err != nil {
		return replica.ReplicaState{}, err
	}
	state, exists, err := replica.Load(r.engine, want.ID)
	if err == nil && !exists {
		err = fmt.Errorf("rescue shard %d: the recreated replica was not found", want.ID)
	}
	return state, err
}

// Close closes the database and unlocks the data directory.
func (r *Rescue) Close() error {
	var errs []error
	if r.engine != nil {
		errs = append(errs, r.engine.Close())
	}
	if r.dir != nil {
		errs = append(errs, r.dir.Close())
	}
	return errors.Join(errs...)
}
