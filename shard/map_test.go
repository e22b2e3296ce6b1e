package shard

import (
	"slices"
	"sync"
	"testing"
	"testing/synctest"
)

func TestNewMapRejectsInconsistentShards(t *testing.T) {
	slots := EvenMap(1, 2, 3).Slots()
	for name, ids := range map[string][]uint32{"none": nil, "out of order": {3, 2}, "a slot's shard is missing": {2}} {
		if _, err := NewMap(1, ids, slots); err == nil {
			t.Errorf("%s: the shards %v were accepted", name, ids)
		}
	}
}

func TestMapSharesNothingWithItsArguments(t *testing.T) {
	want := EvenMap(1, 2, 3)
	ids, slots := []uint32{2, 3}, want.Slots()
	m, err := NewMap(1, ids, slots)
	if err != nil {
		t.Fatal(err)
	}
	ids[0], slots[0] = 9, 9
	if !m.Equal(want) {
		t.Error("the map changed with its arguments")
	}
}

func TestLiveMapAcceptsOnlyHigherVersions(t *testing.T) {
	live := NewLiveMap(EvenMap(2, 1))
	before, replaced := live.Watch()
	if live.Publish(EvenMap(1, 7)) || live.Publish(EvenMap(2, 7)) || live.Current() != before {
		t.Fatal("a map that is not newer was published")
	}
	select {
	case <-replaced:
		t.Fatal("a rejected map woke the watcher")
	default:
	}
	if !live.Publish(EvenMap(3, 7)) || !slices.Equal(live.Shards(), []uint32{7}) || live.ShardOf("acme", "job") != 7 {
		t.Errorf("after version 3 the shards are %v, want [7]", live.Shards())
	}
	if got := before.ShardOf("acme", "job"); got != 1 {
		t.Errorf("the earlier version now maps the job to shard %d, want 1", got)
	}
}

func TestMapWatchersReachTheNewestOfConcurrentVersions(t *testing.T) {
	synctest.Test(t, func(t *testing.T) { // a missed notification is reported as a deadlock
		const newest = 50
		live := NewLiveMap(EvenMap(1, 1))
		var all sync.WaitGroup
		for range 3 {
			all.Go(func() {
				for m, replaced := live.Watch(); m.Version() < newest; {
					<-replaced
					last := m.Version()
					if m, replaced = live.Watch(); m.Version() <= last {
						t.Errorf("version %d followed version %d", m.Version(), last)
					}
				}
			})
		}
		synctest.Wait()
		for version := range uint64(newest) {
			all.Go(func() { live.Publish(EvenMap(version+1, 1)) })
		}
		all.Wait()
	})
}
