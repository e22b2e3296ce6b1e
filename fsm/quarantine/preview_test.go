package quarantine

import (
	"bytes"
	"testing"

	"github.com/carillon-scheduler/carillon/fsm/bound"
	"github.com/carillon-scheduler/carillon/fsm/keys"
	"github.com/carillon-scheduler/carillon/fsm/rows"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// oneRow is a shard with a single row.
type oneRow struct{ key, value []byte }

func (oneRow) Get([]byte) ([]byte, bool) { panic("not used") }

func (r oneRow) Scan(start, end []byte, fn func(key, value []byte) bool) {
	if bytes.Compare(start, r.key) <= 0 && bytes.Compare(r.key, end) < 0 {
		fn(r.key, r.value)
	}
}

func TestAPreviewSaysWhenItsCountOfRetriesIsAnUpperBound(t *testing.T) {
	e := &storagev1.Execution{Tenant: "t", JobId: "a", Template: &storagev1.Template{Queue: "q"}}
	id := keys.IdentityOf(e)
	shard := oneRow{keys.ExecutionTimer(bound.HourMS, keys.TimerRetry, &id), rows.EncodeNamed(e)}
	for maxRows, want := range map[int]bool{0: true, 10: false} {
		p := ReleasePreview{UntilMS: bound.HourMS, MaxRows: maxRows, MaxQueues: 1}
		if p.addRetrying(shard, &storagev1.Meta{Level: bound.MaxLevel, Retrying: 1}); p.JobsIncomplete != want || p.Total.Retrying != 1 {
			t.Errorf("the preview is %+v", p)
		}
	}
}
