package cluster

import (
	"context"
	"testing"

	"github.com/carillon-scheduler/carillon/fsm/rows"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
	"github.com/carillon-scheduler/carillon/rpc/internal/propose"
	"github.com/carillon-scheduler/carillon/shard"
	"github.com/carillon-scheduler/carillon/shard/backend"
)

// pendingShard is a cluster whose only shard has no rows, and so lacks the tenant's settings. It accepts no commands.
type pendingShard struct {
	backend.TenantStore
	backend.Clock
	settings *storagev1.TenantSettings
}

func (c pendingShard) Tenant(context.Context, string) (*storagev1.TenantSettings, error) {
	return c.settings, nil
}
func (pendingShard) NowMS() int64                                     { return 1 }
func (pendingShard) Get([]byte) ([]byte, bool)                        { return nil, false }
func (pendingShard) Scan(_, _ []byte, _ func(key, value []byte) bool) {}

func (c pendingShard) View(_ context.Context, _ uint32, _ bool, read func(rows.Reader) error) error {
	return read(c)
}

func TestJobsWaitUntilTheirShardHasTheTenantsLatestSettings(t *testing.T) {
	job, err := (&storagev1.SavedJob{Tenant: "acme", JobId: "a", Job: &storagev1.Job{Incarnation: 1}}).MarshalVT()
	if err != nil {
		t.Fatal(err)
	}
	for _, settings := range []*storagev1.TenantSettings{{Version: 2, Deleting: true}, {Version: 2, Paused: true}} {
		c := pendingShard{settings: settings}
		s := &Undeletes{Shards: propose.Client{Sharding: shard.EvenMap(1, 1), Viewer: c}, Tenants: c, Clock: c}
		res, err := s.UndeleteJobs(t.Context(), &carillonv1.UndeleteJobsRequest{Tenant: "acme", Jobs: [][]byte{job}})
		if err != nil {
			t.Fatal(err)
		}
		if res.Results[0].Outcome != carillonv1.UndeleteOutcome_UNDELETE_OUTCOME_BUSY || res.TenantDeleted != settings.Deleting {
			t.Errorf("with the settings %v, got %v", settings, res)
		}
	}
}
