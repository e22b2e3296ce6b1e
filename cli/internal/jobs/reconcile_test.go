package jobs

import (
	"testing"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

func TestReconcilePagesAreAddedUp(t *testing.T) {
	page := func(n uint64, job string, knownFrom int64) *carillonv1.ReconcileResponse {
		at := &timestamppb.Timestamp{Seconds: knownFrom}
		return &carillonv1.ReconcileResponse{
			CheckedCount: n, MissingCount: n, DuplicateCount: n, StuckCount: n, UnexpectedCount: n, KnownFrom: at,
			Waiting: []*carillonv1.ReconcileWait{{Reason: carillonv1.ReconcileWaitReason_RECONCILE_WAIT_REASON_PAUSED, Count: n}},
			Unknown: []*carillonv1.ReconcileUnknown{
				{Reason: carillonv1.ReconcileUnknownReason_RECONCILE_UNKNOWN_REASON_PURGED, Count: n, JobId: job, KnownFrom: at},
			},
		}
	}
	total := &carillonv1.ReconcileResponse{}
	for _, p := range []*carillonv1.ReconcileResponse{page(1, "a", 10), page(2, "b", 30), {}, page(4, "c", 20)} {
		addReconcilePage(total, p)
	}
	if want := page(7, "b", 30); !proto.Equal(total, want) || gapCount(total) != 28 {
		t.Errorf("got %v, want %v", total, want)
	}
}
