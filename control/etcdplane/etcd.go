// Package etcdplane keeps the control plane in etcd. It is the only package that imports etcd's server and client.
//
// [Server] is the member embedded in this process, and [Remote] is a client of the members on other nodes. [Etcd]
// implements [control.Plane] through either. A node opens them when it starts. Functions such as [CheckMember]
// and [RescueMember] work on the directory of a member that is not running.
//
// # Concurrency
//
// The Run methods of Server and Etcd, and the Watch methods, block until their context ends. Campaign blocks until it
// wins or its context ends. Every other method that takes a context is a request that ends with it, and is safe for
// concurrent use.
//
// The package is not stable: any release may change it.
package etcdplane

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"strconv"
	"sync/atomic"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/carillon-scheduler/carillon/control"
)

const (
	// DefaultLeaseTTL is how long a store's lease lasts after its last Beat. The lease is not what detects failed
	// leaders.
	DefaultLeaseTTL = 10 * time.Second
	// requestTimeout bounds a request whose caller set no earlier deadline.
	requestTimeout = 5 * time.Second
	// shardsPerTxn keeps a nested leader transaction below etcd's limit of 128 operations.
	shardsPerTxn = 60
	// bootstrapPerTxn keeps a bootstrap transaction below etcd's limit of 128 operations.
	bootstrapPerTxn = 100
)

// EtcdConfig holds the settings for NewEtcd.
type EtcdConfig struct {
	// Server is the etcd member in this process, and Remote is a client for the members on other nodes. Exactly one
	// must be set, and it must stay open until the plane has stopped or uses another.
	Server *Server
	Remote *Remote
	// Logger is required.
	Logger *slog.Logger
	// LeaseTTL is the lifetime of the store's lease, in whole seconds. The default is DefaultLeaseTTL.
	LeaseTTL time.Duration
}

// Etcd implements Plane on etcd. It is safe for concurrent use. Run must be running for the store's lease to be
// renewed and for the controller election to work.
type Etcd struct {
	conn     atomic.Pointer[connection]
	log      *slog.Logger
	session  session
	election election
	spare    spareCapacity
}

// connection is an Etcd's current way to reach the members.
type connection struct {
	client *clientv3.Client
	// remote is true if client talks to members in other processes.
	remote bool
}

func (p *Etcd) client() *clientv3.Client { return p.conn.Load().client }

// UseServer sends later requests to the member in this process. Watches move there when the previous Server or Remote
// is closed. The store's lease and a controller's term continue.
func (p *Etcd) UseServer(s *Server) { p.conn.Store(&connection{client: s.Client()}) }

// UseRemote is like UseServer, for the members on other nodes.
func (p *Etcd) UseRemote(r *Remote) { p.conn.Store(&connection{client: r.client, remote: true}) }

var (
	_ control.Plane    = (*Etcd)(nil)
	_ control.Restorer = (*Etcd)(nil)
)

// NewEtcd returns a Plane backed by etcd. It makes no request yet.
func NewEtcd(cfg EtcdConfig) (*Etcd, error) {
	if cfg.LeaseTTL == 0 {
		cfg.LeaseTTL = DefaultLeaseTTL
	}
	switch {
	case (cfg.Server == nil) == (cfg.Remote == nil):
		return nil, errors.New("open control plane: one of Server and Remote is required")
	case cfg.Logger == nil:
		return nil, errors.New("open control plane: Logger is nil")
	case cfg.LeaseTTL < time.Second || cfg.LeaseTTL%time.Second != 0:
		return nil, fmt.Errorf("open control plane: LeaseTTL is %s, must be whole seconds", cfg.LeaseTTL)
	}
	p := &Etcd{log: cfg.Logger}
	if cfg.Server != nil {
		p.UseServer(cfg.Server)
	} else {
		p.UseRemote(cfg.Remote)
	}
	p.session.ttl, p.session.beat = cfg.LeaseTTL, make(chan struct{}, 1)
	p.election = election{wake: make(chan struct{}, 1), changed: make(chan struct{})}
	return p, nil
}

func (p *Etcd) Bootstrap(ctx context.Context, seed control.Seed) error {
	if err := control.ValidateSeed(seed); err != nil {
		return err
	}
	if err := p.bootstrap(ctx, seed); err != nil {
		return fmt.Errorf("bootstrap cluster %s: %w", seed.ClusterID, err)
	}
	return nil
}

func (p *Etcd) bootstrap(ctx context.Context, seed control.Seed) error {
	record, err := p.claimCluster(ctx, seed)
	if err != nil {
		return err
	}
	if record.ID != seed.ClusterID {
		return fmt.Errorf("%w: %s", control.ErrOtherCluster, record.ID)
	}
	// The first stored seed wins, even if another store finishes the bootstrap. The map is written last: once it
	// exists, only the controller changes the shards.
	m := control.FirstMap(record.seed())
	noMap := clientv3.Compare(clientv3.CreateRevision(keyMap), "=", 0)
	for start := 0; start < len(m.Shards); start += bootstrapPerTxn {
		var ops []clientv3.Op
		for _, s := range m.Shards[start:min(start+bootstrapPerTxn, len(m.Shards))] {
			ops = append(ops, createOp(shardKey(keyShards, s.ID), control.EncodeJSON(shardRecordOf(s))))
		}
		if ok, err := p.writeIf(ctx, noMap, ops...); !ok {
			return err
		}
	}
	_, err = p.writeIf(ctx, noMap, clientv3.OpPut(keyMap, control.EncodeJSON(mapRecordOf(m))))
	return err
}

// writeIf applies ops if the condition holds, and reports whether it did. It has its own timeout, so that the time allowed
// for a series of transactions grows with their number.
func (p *Etcd) writeIf(ctx context.Context, condition clientv3.Cmp, ops ...clientv3.Op) (bool, error) {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	response, err := p.client().Txn(ctx).If(condition).Then(ops...).Commit()
	if err != nil {
		return false, control.Unavailable(err)
	}
	return response.Succeeded, nil
}

// claimCluster writes the cluster record if there is none, and returns the stored record.
func (p *Etcd) claimCluster(ctx context.Context, seed control.Seed) (clusterRecord, error) {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	own := clusterRecordOf(seed)
	ops := append(foundersOps(seed), clientv3.OpPut(keyCluster, control.EncodeJSON(own)))
	if seed.AutoSplit {
		ops = append(ops, clientv3.OpPut(keyAutoSplit, control.EncodeJSON(control.DefaultAutoSplit(true))))
	}
	response, err := p.client().Txn(ctx).
		If(clientv3.Compare(clientv3.CreateRevision(keyCluster), "=", 0)).
		Then(ops...).
		Else(clientv3.OpGet(keyCluster)).Commit()
	if err != nil {
		return clusterRecord{}, control.Unavailable(err)
	}
	if response.Succeeded {
		return own, nil
	}
	var stored clusterRecord
	if err := control.DecodeJSON(keyCluster, response.Responses[0].GetResponseRange().Kvs[0].Value, &stored); err != nil {
		return clusterRecord{}, err
	}
	if err := control.ValidateSeed(stored.seed()); err != nil {
		return clusterRecord{}, fmt.Errorf("read %s: %w", keyCluster, err)
	}
	return stored, nil
}

// createOp puts key unless it exists.
func createOp(key, value string) clientv3.Op {
	return clientv3.OpTxn(
		[]clientv3.Cmp{clientv3.Compare(clientv3.CreateRevision(key), "=", 0)},
		[]clientv3.Op{clientv3.OpPut(key, value)}, nil)
}

func (p *Etcd) Map(ctx context.Context) (*control.Map, error) {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	m, err := readMap(ctx, p.client())
	if err != nil {
		return nil, fmt.Errorf("read slot map: %w", err)
	}
	return m, nil
}

func readMap(ctx context.Context, client *clientv3.Client, options ...clientv3.OpOption) (*control.Map, error) {
	response, err := client.Txn(ctx).Then(readMapOps(options...)...).Commit()
	if err != nil {
		return nil, control.Unavailable(err)
	}
	return decodeMap(response.Responses)
}

func readMapOps(options ...clientv3.OpOption) []clientv3.Op {
	return []clientv3.Op{
		clientv3.OpGet(keyCluster, options...), clientv3.OpGet(keyMap, options...),
		clientv3.OpGet(keyShards, append(options, clientv3.WithPrefix())...),
	}
}

// decodeMap decodes the responses to readMapOps.
func decodeMap(responses []*pb.ResponseOp) (*control.Map, error) {
	clusters := responses[0].GetResponseRange().Kvs
	maps := responses[1].GetResponseRange().Kvs
	shards := responses[2].GetResponseRange().Kvs
	if len(clusters) == 0 || len(maps) == 0 {
		return nil, control.ErrNoMap
	}
	var cluster clusterRecord
	if err := control.DecodeJSON(keyCluster, clusters[0].Value, &cluster); err != nil {
		return nil, fmt.Errorf("%w: %w", control.ErrNoMap, err)
	}
	m := &control.Map{ClusterID: cluster.ID}
	for _, kv := range shards {
		s, err := decodeShard(kv)
		if err != nil {
			return nil, fmt.Errorf("%w: %w", control.ErrNoMap, err)
		}
		m.Shards = append(m.Shards, s)
	}
	var record mapRecord
	if err := control.DecodeJSON(keyMap, maps[0].Value, &record); err != nil {
		return nil, fmt.Errorf("%w: %w", control.ErrNoMap, err)
	}
	if err := fillMap(m, record); err != nil {
		return nil, fmt.Errorf("%w: decode %s: %w", control.ErrNoMap, keyMap, err)
	}
	return m, nil
}

func (p *Etcd) Health(ctx context.Context) control.Health {
	ctx, cancel := context.WithTimeout(ctx, time.Second)
	defer cancel()
	conn := p.conn.Load()
	h := control.Health{LeaseLive: p.session.current() != clientv3.NoLease}
	// Status reports only the member's own view, whereas a linearizable read proves that there is a quorum.
	if _, err := conn.client.Get(ctx, keyCluster, clientv3.WithCountOnly()); err != nil {
		h.Alarms = append(h.Alarms, err.Error())
		return h
	}
	h.Quorum = true
	if conn.remote {
		h.Leader = "remote" // the members report their own sizes and alarms
		return h
	}
	status, err := conn.client.Status(ctx, "")
	if err != nil {
		h.Alarms = append(h.Alarms, err.Error())
		return h
	}
	h.DBBytes = status.DbSize
	h.Alarms = append(h.Alarms, status.Errors...)
	if status.Leader != 0 {
		h.Leader = strconv.FormatUint(status.Leader, 16)
	}
	return h
}

// isLeaseNotFound reports whether a request failed because its lease has expired.
func isLeaseNotFound(err error) bool { return errors.Is(err, rpctypes.ErrLeaseNotFound) }
