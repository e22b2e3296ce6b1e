package polls

import (
	"testing"

	"github.com/carillon-scheduler/carillon/node/dispatch/shares"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

func TestAnAtMostOnceLeaseIsReleasedOnlyIfNoWorkerCanHaveIt(t *testing.T) {
	lease := func(claimID string, fencing uint64) *storagev1.Execution {
		return &storagev1.Execution{
			Tenant: "t", JobId: claimID, Kind: storagev1.ExecutionKind_EXECUTION_KIND_SCHEDULE, ClaimId: claimID, Fencing: fencing,
			Template: &storagev1.Template{AtMostOnce: true},
		}
	}
	ix := NewLeaseIndex(func(string, string) uint32 { return 0 }, func() {})
	sh := ix.AddShard(0, 1, shares.NewShard())
	inherited, shared, own := lease("inherited", 1), lease("shared", 2), lease("own", 3)
	ix.Release([]*storagev1.Execution{inherited}) // during the takeover
	sh.Load([]*storagev1.Execution{inherited})
	sh.Add(shared)
	sh.Add(own)
	ix.MarkShared(shared.ClaimId)
	ix.Release([]*storagev1.Execution{inherited, shared, own})
	if got := sh.BeginRelease(10); len(got) != 1 || got[0].Fencing != own.Fencing || !got[0].Unstarted {
		t.Errorf("the releases are %v, want only that of %v, as unstarted", got, own)
	}
}
