package etcdplane

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"strings"

	"go.etcd.io/etcd/api/v3/mvccpb"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/carillon-scheduler/carillon/control"
)

const (
	keyAccess = "/access/"
	// keyAccessRevision is rewritten by every change, so its etcd revision is that of the access records.
	keyAccessRevision = "/access-revision"
)

// fenceNotice replaces the id in the cluster record of a fenced cluster. Version 0.1.0 would serve every caller, and it restarts
// without asking its peers. It does compare the cluster's id at every start, and prints the id if it differs.
const fenceNotice = "one that has been upgraded; start the node with a newer binary"

// plainCluster is a clusterRecord without its UnmarshalJSON method.
type plainCluster clusterRecord

// storedCluster is the stored form of a clusterRecord. FencedID holds the cluster's id while ID holds fenceNotice.
type storedCluster struct {
	plainCluster
	FencedID string `json:"fenced_id,omitempty"`
}

// UnmarshalJSON reads the cluster's real id, whether or not the cluster is fenced.
func (r *clusterRecord) UnmarshalJSON(value []byte) error {
	var stored storedCluster
	err := json.Unmarshal(value, &stored)
	*r = clusterRecord(stored.plainCluster)
	r.ID = cmp.Or(stored.FencedID, stored.ID)
	return err
}

func decodeStoredCluster(kvs []*mvccpb.KeyValue) (cluster storedCluster, err error) {
	if len(kvs) == 0 {
		return cluster, fmt.Errorf("read %s: %w", keyCluster, control.ErrNoMap)
	}
	err = control.DecodeJSON(keyCluster, kvs[0].Value, &cluster)
	return cluster, err
}

func modRevision(kvs []*mvccpb.KeyValue) int64 {
	if len(kvs) == 0 {
		return 0
	}
	return kvs[0].ModRevision
}

// foundersOps write the first access record of a new cluster.
func foundersOps(seed control.Seed) []clientv3.Op {
	return []clientv3.Op{
		clientv3.OpPut(keyAccess+control.FoundersKey, control.EncodeJSON(seed.Stores)), clientv3.OpPut(keyAccessRevision, ""),
	}
}

func (p *Etcd) ReadAccess(ctx context.Context) (control.AccessRecords, error) {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	response, err := p.client().Txn(ctx).Then(
		clientv3.OpGet(keyCluster), clientv3.OpGet(keyAccessRevision), clientv3.OpGet(keyAccess, clientv3.WithPrefix())).Commit()
	if err != nil {
		return control.AccessRecords{}, fmt.Errorf("read access records: %w", control.Unavailable(err))
	}
	cluster, err := decodeStoredCluster(response.Responses[0].GetResponseRange().Kvs)
	if err != nil {
		return control.AccessRecords{}, err
	}
	records := control.AccessRecords{
		Revision: modRevision(response.Responses[1].GetResponseRange().Kvs), Values: map[string][]byte{}, Fenced: cluster.FencedID != "",
	}
	for _, kv := range response.Responses[2].GetResponseRange().Kvs {
		records.Values[strings.TrimPrefix(string(kv.Key), keyAccess)] = kv.Value
	}
	return records, nil
}

func (p *Etcd) AccessRevision(ctx context.Context) (int64, error) {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	response, err := p.client().Get(ctx, keyAccessRevision)
	if err != nil {
		return 0, fmt.Errorf("read access revision: %w", control.Unavailable(err))
	}
	return modRevision(response.Kvs), nil
}

func (p *Etcd) ChangeAccess(ctx context.Context, change control.AccessChange) (int64, error) {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	read, err := p.client().Get(ctx, keyCluster)
	if err != nil {
		return 0, fmt.Errorf("change access records: %w", control.Unavailable(err))
	}
	cluster, err := decodeStoredCluster(read.Kvs)
	if err != nil {
		return 0, err
	}
	ops := []clientv3.Op{clientv3.OpPut(keyAccessRevision, "")}
	if cluster.FencedID == "" {
		cluster.ID, cluster.FencedID = fenceNotice, cluster.ID
		ops = append(ops, clientv3.OpPut(keyCluster, control.EncodeJSON(cluster)))
	}
	for key, value := range change.Values {
		if value == nil {
			ops = append(ops, clientv3.OpDelete(keyAccess+key))
		} else {
			ops = append(ops, clientv3.OpPut(keyAccess+key, string(value)))
		}
	}
	isCurrent := clientv3.Compare(clientv3.ModRevision(keyAccessRevision), "=", change.Revision)
	response, err := p.client().Txn(ctx).If(isCurrent).Then(ops...).Commit()
	if err != nil {
		return 0, fmt.Errorf("change access records: %w", control.Unavailable(err))
	}
	if !response.Succeeded {
		return 0, control.ErrAccessChanged
	}
	return response.Header.Revision, nil
}

func (p *Etcd) WatchAccess(ctx context.Context, fn func()) error {
	return p.follow(ctx, keyAccessRevision, func(*mvccpb.KeyValue) error { fn(); return nil }, func(string) error { fn(); return nil })
}
