package cluster

import (
	"fmt"
	"strings"
	"testing"

	"google.golang.org/protobuf/types/known/timestamppb"

	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

func TestThePlanSaysWhetherARestoreLosesLess(t *testing.T) {
	earlier, later := &timestamppb.Timestamp{Seconds: 1}, &timestamppb.Timestamp{Seconds: 2}
	for want, plan := range map[string]*carillonv1.Failover{
		"(newer;":         {RecoveryPoint: earlier, ArchiveRecoveryPoint: later},
		"(not newer":      {RecoveryPoint: later, ArchiveRecoveryPoint: later},
		"(for all shards": {RecoveryPoint: later, ArchiveRecoveryPoint: earlier, Shards: []*carillonv1.ShardLoss{{Shard: 1}}},
	} {
		if got := fmt.Sprint(failoverRows(plan)); !strings.Contains(got, want) {
			t.Errorf("want %q in %s", want, got)
		}
	}
}
