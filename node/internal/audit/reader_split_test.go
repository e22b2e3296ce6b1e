package audit

import (
	"context"
	"fmt"
	"testing"

	"github.com/carillon-scheduler/carillon/fsm/keys"
	"github.com/carillon-scheduler/carillon/fsm/partition"
	"github.com/carillon-scheduler/carillon/fsm/rows"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
	"github.com/carillon-scheduler/carillon/shard"
	"github.com/carillon-scheduler/carillon/shard/backend"
)

// sealableShard is a cluster of shard 1, and of its children 2 and 3 once a read has found it sealed.
type sealableShard struct {
	*shard.LiveMap
	parent *testShard
}

func (s sealableShard) View(_ context.Context, id uint32, _ bool, fn func(rows.Reader) error) error {
	if rows.SealOf(s.parent.rows) == nil {
		return fn(s.parent.rows)
	}
	if id == 1 {
		s.Publish(shard.EvenMap(2, 2, 3))
		return &shard.Retired{Shard: id, Version: 2}
	}
	heir, other := partition.SplitViews(s.parent.rows)
	return fn([]rows.Reader{heir, other}[id-2])
}

func TestAListOfRecordsContinuesAfterASplit(t *testing.T) {
	s := sealableShard{shard.NewLiveMap(shard.EvenMap(1, 1)), newCluster(t).shards[1]}
	apply := func(cmd *storagev1.Command) {
		if refusal := s.parent.apply(cmd).Refusal; refusal != nil {
			t.Fatal(refusal.Message)
		}
	}
	for i := range int64(4) {
		rec := &storagev1.AuditRecord{Id: make([]byte, 16), AtMs: i + 1, ExpiresMs: 1 << 45}
		apply(&storagev1.Command{PutAudit: &storagev1.PutAudit{Records: []*storagev1.AuditRecord{rec}}})
	}
	split := &storagev1.Split{Parent: 1, Heir: 2, Other: 3, Pivot: keys.Slots / 2, MapVersion: 2}
	q, got := backend.AuditQuery{UntilMS: 1 << 60, Limit: 2}, ""
	for _, cmd := range []*storagev1.Command{{BeginSplit: &storagev1.BeginSplit{Split: split}}, {SealSplit: &storagev1.SealSplit{Split: split}}} {
		apply(cmd)
		records, next, err := Reader{s}.ListAudit(t.Context(), q)
		if q.Cursor = next; err != nil {
			t.Fatal(err)
		}
		for _, rec := range records {
			got += fmt.Sprint(rec.AtMs)
		}
	}
	if got != "4321" || q.Cursor != nil {
		t.Errorf("the times are %s, and the list continues at %x", got, q.Cursor)
	}
}
