package etcdplane

import (
	"cmp"
	"fmt"
	"strconv"
	"strings"

	"github.com/carillon-scheduler/carillon/control"
	"github.com/carillon-scheduler/carillon/shard"
)

// Keys in etcd.
const (
	keyCluster   = "/cluster"
	keyMap       = "/map"
	keySplit     = "/split"
	keyAutoSplit = keySplit + "/auto" // one watch covers both
	keyShards    = "/s/"
	keyActual    = "/a/"
	keyLeaders   = "/l/"
	keyNodes     = "/n/"
	keyLive      = "/live/"
	keyNodeAlloc = "/alloc/node"
	keyTerm      = "/ctl"
	keySettings  = "/settings/"
	keyQueues    = keySettings + "queue/"
	keyTenants   = keySettings + "tenant/"
	keyRules     = keySettings + "pause/"
)

// Most values are JSON, so that operators can read them and later versions can add fields. Leader records and settings
// are not.

// clusterRecord is written by the first Bootstrap and never changes.
type clusterRecord struct {
	ID     string `json:"id"`
	Shards int    `json:"shards"`
	// Store is the first of the seed's stores. Stores lists all of them if there is more than one.
	Store  string   `json:"store"`
	Stores []string `json:"stores,omitempty"`
}

func clusterRecordOf(s control.Seed) clusterRecord {
	r := clusterRecord{ID: s.ClusterID, Shards: s.Shards, Store: s.Stores[0]}
	if len(s.Stores) > 1 {
		r.Stores = s.Stores
	}
	return r
}

func (r clusterRecord) seed() control.Seed {
	if len(r.Stores) == 0 {
		return control.Seed{ClusterID: r.ID, Shards: r.Shards, Stores: []string{r.Store}}
	}
	return control.Seed{ClusterID: r.ID, Shards: r.Shards, Stores: r.Stores}
}

// mapRecord is the slot map: runs of slots in order, without gaps.
type mapRecord struct {
	Version uint64           `json:"version"`
	Runs    []slotRun        `json:"runs"`
	Splits  []ancestryRecord `json:"splits,omitempty"`
}

// ancestryRecord is a stored shard.Split.
type ancestryRecord struct {
	Parent  uint32 `json:"parent"`
	Heir    uint32 `json:"heir"`
	Other   uint32 `json:"other"`
	Pivot   uint16 `json:"pivot"`
	Version uint64 `json:"version"`
}

// storedSplit is a stored SplitRecord.
type storedSplit struct {
	Plan  ancestryRecord      `json:"plan"`
	State control.SplitRecord `json:"state"`
}

func encodeSplit(r control.SplitRecord) string {
	return control.EncodeJSON(storedSplit{ancestryRecord(r.Split), r})
}

func decodeSplit(value []byte) (control.SplitRecord, error) {
	var stored storedSplit
	err := control.DecodeJSON(keySplit, value, &stored)
	stored.State.Split = shard.Split(stored.Plan)
	return stored.State, err
}

type slotRun struct {
	First int    `json:"first"`
	Last  int    `json:"last"`
	Shard uint32 `json:"shard"`
}

// shardRecord is a stored Shard. Gen must stay the first field, because genBounds depends on that.
type shardRecord struct {
	Gen      uint64          `json:"gen"`
	Replicas []replicaRecord `json:"replicas"`
	NextRID  uint64          `json:"next_rid"`
	Dropped  []replicaRecord `json:"dropped,omitempty"`
	Frozen   bool            `json:"frozen,omitempty"`
	Standbys []replicaRecord `json:"standbys,omitempty"`
}

type replicaRecord struct {
	RID   uint64 `json:"rid"`
	Store string `json:"store"`
}

type nodeRecord struct {
	NodeID uint64 `json:"node_id"`
	Name   string `json:"name"`
	Addr   string `json:"addr"`
	Boots  uint64 `json:"boots"`
	BootID string `json:"boot_id"`
	// State is empty for StoreUp.
	State control.StoreState `json:"state,omitempty"`
	// Level is absent from records written by older binaries.
	Level uint32 `json:"level,omitempty"`
	// Region and Zone are absent if the node has no locality.
	Region string `json:"region,omitempty"`
	Zone   string `json:"zone,omitempty"`
}

func (r nodeRecord) store(uuid string, live bool) control.StoreRecord {
	return control.StoreRecord{
		UUID: uuid, Name: r.Name, NodeID: r.NodeID, Addr: r.Addr, Boots: r.Boots, BootID: r.BootID,
		State: cmp.Or(r.State, control.StoreUp), Level: r.Level, Locality: control.Locality{Region: r.Region, Zone: r.Zone}, Live: live,
	}
}

// termRecord identifies the controller. It is attached to that store's lease.
type termRecord struct {
	Store  string `json:"store"`
	BootID string `json:"boot_id"`
}

// liveRecord marks a store as live. It is attached to the store's lease.
type liveRecord struct {
	BootID string `json:"boot_id"`
	Addr   string `json:"addr"`
}

func mapRecordOf(m *control.Map) mapRecord {
	r := mapRecord{Version: m.Version}
	for _, s := range m.Splits {
		r.Splits = append(r.Splits, ancestryRecord(s))
	}
	for slot, shard := range m.Slots {
		if n := len(r.Runs); n > 0 && r.Runs[n-1].Shard == shard {
			r.Runs[n-1].Last = slot
			continue
		}
		r.Runs = append(r.Runs, slotRun{First: slot, Last: slot, Shard: shard})
	}
	return r
}

// fillMap sets m's slots from r, which must assign every slot to one of m's shards.
func fillMap(m *control.Map, r mapRecord) error {
	shards := make(map[uint32]bool, len(m.Shards))
	for _, s := range m.Shards {
		shards[s.ID] = true
	}
	next := 0
	for _, run := range r.Runs {
		if run.First != next || run.Last < run.First || run.Last >= control.Slots {
			return fmt.Errorf("slots %d to %d do not directly follow slot %d", run.First, run.Last, next-1)
		}
		if !shards[run.Shard] {
			return fmt.Errorf("slots %d to %d belong to shard %d, which does not exist", run.First, run.Last, run.Shard)
		}
		for slot := run.First; slot <= run.Last; slot++ {
			m.Slots[slot] = run.Shard
		}
		next = run.Last + 1
	}
	if next != control.Slots {
		return fmt.Errorf("slots from %d on belong to no shard", next)
	}
	m.Version = r.Version
	for _, s := range r.Splits {
		m.Splits = append(m.Splits, shard.Split(s))
	}
	return nil
}

func shardRecordOf(s control.Shard) shardRecord {
	return shardRecord{
		Gen: s.Gen, NextRID: s.NextRID, Frozen: s.Frozen,
		Replicas: replicaRecords(s.Replicas), Standbys: replicaRecords(s.Standbys), Dropped: replicaRecords(s.Dropped),
	}
}

func (r shardRecord) shard(id uint32) control.Shard {
	return control.Shard{
		ID: id, Gen: r.Gen, NextRID: r.NextRID, Frozen: r.Frozen,
		Replicas: replicas(r.Replicas), Standbys: replicas(r.Standbys), Dropped: replicas(r.Dropped),
	}
}

// genBounds returns two strings between which exactly the encoded shard records of generation gen sort.
func genBounds(gen uint64) (first, beyond string) {
	begins := fmt.Sprintf(`{"gen":%d`, gen)
	return begins + ",", begins + "-"
}

func replicaRecords(from []control.Replica) (records []replicaRecord) {
	for _, r := range from {
		records = append(records, replicaRecord(r))
	}
	return records
}

func replicas(records []replicaRecord) (all []control.Replica) {
	for _, r := range records {
		all = append(all, control.Replica(r))
	}
	return all
}

// shardKey returns a shard's key under prefix. The id has a fixed width, so that keys sort by id.
func shardKey(prefix string, shard uint32) string { return fmt.Sprintf("%s%08x", prefix, shard) }

func parseShardKey(prefix, key string) (uint32, error) {
	hex, ok := strings.CutPrefix(key, prefix)
	id, err := strconv.ParseUint(hex, 16, 32)
	if !ok || len(hex) != 8 || err != nil {
		return 0, fmt.Errorf("decode key %q: not %s and 8 hexadecimal digits", key, prefix)
	}
	return uint32(id), nil
}

// leaderPrefix returns the start of a leader record: its epoch, at a fixed width because etcd compares values as
// strings. Later versions may add fields at the end of the record.

func leaderPrefix(epoch uint64) string { return fmt.Sprintf("%016x", epoch) }

func encodeLeader(r control.LeaderRecord) string {
	return leaderPrefix(r.Epoch) + "," + r.Store + "," + r.Addr
}

func decodeLeader(key, value string) (control.LeaderRecord, error) {
	shard, err := parseShardKey(keyLeaders, key)
	if err != nil {
		return control.LeaderRecord{}, err
	}
	fields := strings.SplitN(value, ",", 4)
	if len(fields) < 3 || len(fields[0]) != 16 {
		return control.LeaderRecord{}, fmt.Errorf("decode %s: %q is not epoch, store and address", key, value)
	}
	epoch, err := strconv.ParseUint(fields[0], 16, 64)
	if err != nil || epoch == 0 {
		return control.LeaderRecord{}, fmt.Errorf("decode %s: %q is not an epoch", key, fields[0])
	}
	return control.LeaderRecord{Shard: shard, Epoch: epoch, Store: fields[1], Addr: fields[2]}, nil
}

// actualRecord is the JSON part of a stored Actual. It is preceded by the epoch and generation at a fixed width, so
// that etcd can compare them as it does a leader record's epoch.

type actualRecord struct {
	Voters   []replicaRecord `json:"voters"`
	Learners []replicaRecord `json:"learners,omitempty"`
}

func actualPrefix(epoch, gen uint64) string { return fmt.Sprintf("%016x,%016x", epoch, gen) }

func encodeActual(a control.Actual) string {
	record := actualRecord{Voters: replicaRecords(a.Voters), Learners: replicaRecords(a.Learners)}
	return actualPrefix(a.Epoch, a.Gen) + "," + control.EncodeJSON(record)
}

func decodeActual(key, value string) (control.Actual, error) {
	shard, err := parseShardKey(keyActual, key)
	if err != nil {
		return control.Actual{}, err
	}
	fields := strings.SplitN(value, ",", 3)
	if len(fields) != 3 || len(fields[0]) != 16 || len(fields[1]) != 16 {
		return control.Actual{}, fmt.Errorf("decode %s: %q is not epoch, generation and replicas", key, value)
	}
	epoch, err := strconv.ParseUint(fields[0], 16, 64)
	if err != nil {
		return control.Actual{}, fmt.Errorf("decode %s: %q is not an epoch", key, fields[0])
	}
	gen, err := strconv.ParseUint(fields[1], 16, 64)
	if err != nil {
		return control.Actual{}, fmt.Errorf("decode %s: %q is not a generation", key, fields[1])
	}
	var record actualRecord
	if err := control.DecodeJSON(key, []byte(fields[2]), &record); err != nil {
		return control.Actual{}, err
	}
	return control.Actual{Shard: shard, Epoch: epoch, Gen: gen, Voters: replicas(record.Voters), Learners: replicas(record.Learners)}, nil
}

func settingPrefix(kind control.SettingKind) string {
	switch kind {
	case control.Queue:
		return keyQueues
	case control.Tenant:
		return keyTenants
	default:
		return keyRules
	}
}

// settingOfKey splits a setting's key into its kind and name. The kind is 0 if key is not a setting's key.
func settingOfKey(key string) (kind control.SettingKind, name string) {
	for _, kind := range control.SettingKinds {
		if name, ok := strings.CutPrefix(key, settingPrefix(kind)); ok {
			return kind, name
		}
	}
	return 0, key
}
