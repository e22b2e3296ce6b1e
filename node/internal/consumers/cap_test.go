package consumers

import (
	"testing"

	"github.com/carillon-scheduler/carillon/control"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
	"github.com/carillon-scheduler/carillon/shard"
	"github.com/carillon-scheduler/carillon/shard/eventlog"
)

func TestEachNodeCapsItsOwnPartOfACheckpoint(t *testing.T) {
	cursor := func(first, second uint64) string {
		return eventlog.End("cluster", []*storagev1.Meta{{EventOffset: first}, {EventOffset: second}}).String()
	}
	store := Store{Records: control.NewMemory().Plane()}
	if _, err := store.PutConsumer(t.Context(), &carillonv1.EventConsumer{Name: "billing", Owner: "ops", Cursor: cursor(9, 9)}); err != nil {
		t.Fatal(err)
	}
	for _, step := range []struct {
		ends map[uint32]uint64
		want string
	}{{map[uint32]uint64{2: 20}, cursor(9, 9)}, {map[uint32]uint64{2: 5}, cursor(9, 5)}, {map[uint32]uint64{1: 7}, cursor(7, 5)}} {
		if err := Cap(t.Context(), store.Records, shard.EvenMap(1, 1, 2), step.ends); err != nil {
			t.Fatal(err)
		}
		if got, err := store.Consumer(t.Context(), "billing"); err != nil || got.Cursor != step.want || got.Owner != "ops" {
			t.Errorf("after the ends %v the consumer is %v, %v", step.ends, got, err)
		}
	}
}
