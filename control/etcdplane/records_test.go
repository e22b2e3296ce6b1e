package etcdplane

import (
	"encoding/json"
	"testing"

	"github.com/carillon-scheduler/carillon/control"
)

func TestLeaderRecordsSortByEpoch(t *testing.T) {
	low := control.LeaderRecord{Shard: 1, Epoch: 9, Store: "zzz", Addr: "z:1"}
	high := control.LeaderRecord{Shard: 1, Epoch: 16, Store: "a", Addr: "a:1"}
	equal(t, encodeLeader(low), "0000000000000009,zzz,z:1")
	equal(t, encodeLeader(high), "0000000000000010,a,a:1")
	equal(t, encodeLeader(low) < leaderPrefix(high.Epoch), true)
	equal(t, encodeLeader(high) < leaderPrefix(high.Epoch), false)
}

// The values in etcd are a compatibility promise: every later version must read them.
func TestRecordsHaveGoldenValues(t *testing.T) {
	m := control.FirstMap(control.Seed{ClusterID: "c", Shards: 2, Stores: []string{"s"}})
	for want, record := range map[string]any{
		`{"id":"c","shards":2,"store":"s"}`:                                                          clusterRecordOf(control.Seed{ClusterID: "c", Shards: 2, Stores: []string{"s"}}),
		`{"gen":1,"replicas":[{"rid":1,"store":"s"}],"next_rid":2}`:                                  shardRecordOf(m.Shards[0]),
		`{"node_id":1,"name":"n","addr":"a:1","boots":3,"boot_id":"b"}`:                              nodeRecord{1, "n", "a:1", 3, "b", "", 0, "", ""},
		`{"id":"c","shards":2,"store":"s","stores":["s","t"]}`:                                       clusterRecordOf(control.Seed{ClusterID: "c", Shards: 2, Stores: []string{"s", "t"}}),
		`{"node_id":1,"name":"n","addr":"a:1","boots":3,"boot_id":"b","state":"draining","level":2}`: nodeRecord{1, "n", "a:1", 3, "b", control.StoreDraining, 2, "", ""},
		`{"node_id":1,"name":"n","addr":"a:1","boots":3,"boot_id":"b","region":"r","zone":"z"}`:      nodeRecord{1, "n", "a:1", 3, "b", "", 0, "r", "z"},
		`{"gen":2,"replicas":[{"rid":3,"store":"s"}],"next_rid":4,"dropped":[{"rid":1,"store":"t"}]}`: shardRecordOf(control.Shard{
			Gen: 2, Replicas: []control.Replica{{RID: 3, Store: "s"}}, NextRID: 4, Dropped: []control.Replica{{RID: 1, Store: "t"}}}),
		`{"store":"s","boot_id":"b"}`:  termRecord{"s", "b"},
		`{"boot_id":"b","addr":"a:1"}`: liveRecord{"b", "a:1"},
		`{"version":1,"runs":[{"first":0,"last":2047,"shard":1},{"first":2048,"last":4095,"shard":2}]}`: mapRecordOf(m),
	} {
		equal(t, control.EncodeJSON(record), want)
	}
	actual := control.Actual{
		Shard:    10,
		Epoch:    16,
		Gen:      3,
		Voters:   []control.Replica{{RID: 1, Store: "s"}},
		Learners: []control.Replica{{RID: 2, Store: "t"}},
	}
	const stands = `0000000000000010,0000000000000003,{"voters":[{"rid":1,"store":"s"}],"learners":[{"rid":2,"store":"t"}]}`
	equal(t, encodeActual(actual), stands)
	decoded, err := decodeActual("/a/0000000a", stands)
	must(t, err)
	equal(t, decoded, actual)
	equal(t, shardKey(keyLeaders, 10), "/l/0000000a")
	equal(t, shardKey(keyShards, 10), "/s/0000000a")
	equal(t, settingPrefix(control.Queue)+"q", "/settings/queue/q")
	equal(t, settingPrefix(control.Tenant)+"t", "/settings/tenant/t")
}

func TestALaterVersionMayAddFieldsToALeaderRecord(t *testing.T) {
	r, err := decodeLeader("/l/0000000a", "0000000000000010,a,a:1,config-7,more")
	must(t, err)
	equal(t, r, control.LeaderRecord{Shard: 10, Epoch: 16, Store: "a", Addr: "a:1"})
}

func FuzzDecodeLeader(f *testing.F) {
	f.Add("/l/0000000a", "0000000000000010,a,a:1")
	f.Add("/l/0000000a", "0000000000000000,a,a:1")
	f.Add("/l/", ",,")
	f.Fuzz(func(t *testing.T, key, value string) {
		r, err := decodeLeader(key, value)
		if err != nil {
			return
		}
		again, err := decodeLeader(shardKey(keyLeaders, r.Shard), encodeLeader(r))
		must(t, err)
		equal(t, again, r)
	})
}

func FuzzDecodeActual(f *testing.F) {
	f.Add("/a/0000000a", `0000000000000010,0000000000000003,{"voters":[{"rid":1,"store":"s"}]}`)
	f.Add("/a/0000000a", `0000000000000010,0000000000000003,`)
	f.Add("/a/0000000a", `0000000000000010,000000000000000g,{}`)
	f.Fuzz(func(t *testing.T, key, value string) {
		a, err := decodeActual(key, value)
		if err != nil {
			return
		}
		again, err := decodeActual(shardKey(keyActual, a.Shard), encodeActual(a))
		must(t, err)
		equal(t, again, a)
	})
}

func FuzzDecodeMap(f *testing.F) {
	f.Add([]byte(control.EncodeJSON(mapRecordOf(control.FirstMap(control.Seed{ClusterID: "c", Shards: 3, Stores: []string{"s"}})))))
	f.Add([]byte(`{"runs":[{"first":0,"last":-1,"shard":1}]}`))
	f.Add([]byte(`{"runs":[{"first":0,"last":9223372036854775807,"shard":1}]}`))
	f.Fuzz(func(t *testing.T, value []byte) {
		var record mapRecord
		if json.Unmarshal(value, &record) != nil {
			return
		}
		m := control.FirstMap(control.Seed{ClusterID: "c", Shards: 3, Stores: []string{"s"}})
		if fillMap(m, record) != nil {
			return
		}
		again := control.FirstMap(control.Seed{ClusterID: "c", Shards: 3, Stores: []string{"s"}})
		must(t, fillMap(again, mapRecordOf(m)))
		equal(t, again, m)
	})
}

func FuzzDecodeSetting(f *testing.F) {
	f.Add([]byte("\n\x01q"))
	f.Fuzz(func(t *testing.T, value []byte) {
		for _, kind := range []control.SettingKind{control.Queue, control.Tenant} {
			if s, err := control.UnmarshalSetting(kind, "q", value); err == nil {
				equal(t, s.Name(), "q")
				equal(t, s.Kind(), kind)
			}
		}
	})
}

func TestRecordsOfOneGenerationLieBetweenItsBounds(t *testing.T) {
	all := []uint64{0, 1, 2, 9, 10, 11, 19, 20, 99, 100, 1 << 40, 1<<64 - 1}
	for _, bounds := range all {
		first, beyond := genBounds(bounds)
		for _, gen := range all {
			for _, s := range []control.Shard{
				{Gen: gen},
				{Gen: gen, NextRID: 7, Replicas: []control.Replica{{RID: 1, Store: "s"}}, Dropped: []control.Replica{{RID: 2, Store: "t"}}},
			} {
				value := control.EncodeJSON(shardRecordOf(s))
				equal(t, first < value && value < beyond, gen == bounds)
			}
		}
	}
}
