package expand

import (
	"bytes"
	"testing"

	"github.com/carillon-scheduler/carillon/fsm"
	"github.com/carillon-scheduler/carillon/internal/shard"
)

// damagedJob is a shard whose only row is that of one job, and cannot be decoded.
type damagedJob struct{ fsm.Reader }

func (damagedJob) Get(key []byte) ([]byte, bool) {
	return []byte{0xff}, bytes.Equal(key, fsm.JobKey("t", "damaged"))
}

func TestAnUndecodableJobDoesNotStopItsBatch(t *testing.T) {
	jobs := []job{{ref: fsm.JobRef{Tenant: "t", JobID: "damaged"}}, {ref: fsm.JobRef{Tenant: "t", JobID: "other"}}}
	b := new(Evaluator).Evaluate(damagedJob{}, jobs, 1, func() bool { return false })
	if !shard.IsCorrupt(b.Err()) || len(b.failed) != 1 || len(b.settled) != 1 {
		t.Errorf("got %+v", b)
	}
}
