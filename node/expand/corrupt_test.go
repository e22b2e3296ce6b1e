package expand

import (
	"bytes"
	"testing"

	"github.com/carillon-scheduler/carillon/fsm/keys"
	"github.com/carillon-scheduler/carillon/fsm/rows"
	"github.com/carillon-scheduler/carillon/shard"
)

// damagedJob is a shard whose only row is that of one job, and cannot be decoded.
type damagedJob struct{ rows.Reader }

func (damagedJob) Get(key []byte) ([]byte, bool) {
	return []byte{0xff}, bytes.Equal(key, keys.Job("t", "damaged"))
}

func TestAnUndecodableJobDoesNotStopItsBatch(t *testing.T) {
	jobs := []job{{ref: keys.JobRef{Tenant: "t", JobID: "damaged"}}, {ref: keys.JobRef{Tenant: "t", JobID: "other"}}}
	b := new(Evaluator).Evaluate(damagedJob{}, jobs, 1, func() bool { return false })
	if !shard.IsCorrupt(b.Err()) || len(b.failed) != 1 || len(b.settled) != 1 {
		t.Errorf("got %+v", b)
	}
}
