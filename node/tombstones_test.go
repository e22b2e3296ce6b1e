package node

import (
	"errors"
	"fmt"
	"sync"
	"testing"
	"time"

	"github.com/carillon-scheduler/carillon/control"
	"github.com/carillon-scheduler/carillon/control/etcdplane"
	"github.com/carillon-scheduler/carillon/fsm/rows"
	"github.com/carillon-scheduler/carillon/fsm/settings"
	"github.com/carillon-scheduler/carillon/internal/testutil/testtier"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// hasQueueAt checks a queue's version in the control plane and in every shard. Version 0 means that not even a tombstone is left.
func (n *splitNode) hasQueueAt(name string, want uint64) error {
	stored, _, err := n.plane.GetSetting(n.t.Context(), control.Queue, name)
	if err != nil || stored.Version() != want {
		return fmt.Errorf("the control plane has %s at version %d, want %d; error: %v", name, stored.Version(), want, err)
	}
	for _, id := range n.node.local.Map.Shards() {
		var got uint64
		err := n.gateway.View(n.t.Context(), id, false, func(r rows.Reader) error {
			got = settings.ReadQueue(r, name).GetVersion()
			return nil
		})
		if err != nil || got != want {
			return fmt.Errorf("shard %d has %s at version %d, want %d; error: %v", id, name, got, want, err)
		}
	}
	return nil
}

func TestDeletedSettingsAreForgottenAfterThirtyDays(t *testing.T) {
	n := startVirtualSplitNode(t)
	n.must("POST", "/v1/queues", jsonObject{"name": "live"})
	n.must("POST", "/v1/queues", jsonObject{"name": "q"})
	n.must("DELETE", "/v1/queues/q", nil)
	n.advance(29 * 24 * time.Hour)
	noError(t, n.hasQueueAt("q", 2))
	n.splitCompletely(1)
	awaitNoError(t, func() error {
		n.advance(24 * time.Hour)
		return n.hasQueueAt("q", 0)
	})
	n.must("POST", "/v1/queues", jsonObject{"name": "q"})
	noError(t, n.hasQueueAt("q", 3))
	n.must("DELETE", "/v1/queues/live", nil)
	noError(t, n.hasQueueAt("live", 2))
}

func TestForgottenSettingsSurviveRecoveries(t *testing.T) {
	n, ctx := startVirtualSplitNode(t), t.Context()
	n.must("POST", "/v1/queues", jsonObject{"name": "q"})
	n.must("DELETE", "/v1/queues/q", nil)
	n.advance(30 * 24 * time.Hour)
	plane := n.plane.(*etcdplane.Etcd)

	// A stale replica does not bring the queue back.
	_, err := plane.RestoreSettings(ctx, []control.Setting{{Queue: &storagev1.QueueSettings{Name: "q", Version: 1}}})
	noError(t, err)
	noError(t, n.hasQueueAt("q", 0))

	// A queue that is created while the floor is lost still reaches the shards.
	floor, err := plane.GetRecord(ctx, "settings-floor")
	noError(t, err)
	_, err = plane.PutRecord(ctx, control.Record{Key: floor.Key, Revision: floor.Revision})
	noError(t, err)
	n.must("POST", "/v1/queues", jsonObject{"name": "new"})
	awaitNoError(t, func() error { return n.hasQueueAt("new", 3) })

	// An old record of a tenant's deletion does not delete the jobs that its name has now.
	n.must("POST", "/v1/jobs", jsonObject{"id": "newer", "schedule": jsonObject{"delay": "3600s"}})
	_, err = plane.PutSetting(ctx, control.Setting{Tenant: &storagev1.TenantSettings{Name: "default", Deleting: true}}, 0)
	noError(t, err)
	awaitNoError(t, func() error {
		if s, _, err := plane.GetSetting(ctx, control.Tenant, "default"); err != nil || s.Version() != 3 || s.Tenant.Deleting {
			return fmt.Errorf("the tenant is %v; error: %v", s.Tenant, err)
		}
		return nil
	})
	n.must("GET", "/v1/jobs/newer", nil)

	// A new leader writes the floor back.
	n.settings.Established(1)
	awaitNoError(t, func() error {
		if r, err := plane.GetRecord(ctx, floor.Key); err != nil || string(r.Value) != "2" {
			return fmt.Errorf("the floor is %q; error: %v", r.Value, err)
		}
		return nil
	})
}

// A cluster cannot have a virtual clock, so the tombstones are dated 1970.
func TestAClusterForgetsSettingsWhileTheyAreCreatedAgain(t *testing.T) {
	testtier.Slow(t)
	configs := splitConfigs(t, 3)
	for i := range configs {
		configs[i].Shards = 3
	}
	nodes := startSplitNodes(t, configs...)
	n := nodes[0]
	for _, name := range []string{"gone", "again"} {
		awaitNoError(t, func() error {
			tombstone := control.Setting{Queue: &storagev1.QueueSettings{Name: name, Version: 2, Deleted: true}}
			_, err := n.plane.(*etcdplane.Etcd).RestoreSettings(t.Context(), []control.Setting{tombstone})
			return err
		})
		awaitNoError(t, func() error { return n.hasQueueAt(name, 2) })
	}
	awaitNoError(t, func() error {
		var collectors sync.WaitGroup
		for _, node := range nodes {
			collectors.Go(func() { node.tombstones.RemoveExpired(t.Context()) })
		}
		n.call("POST", "/v1/queues", jsonObject{"name": "again"})
		collectors.Wait()
		return errors.Join(n.hasQueueAt("gone", 0), n.hasQueueAt("again", 3))
	})
}
