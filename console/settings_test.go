package console

import (
	"testing"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/durationpb"

	v1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

func TestSavingAnUntouchedFormKeepsEveryLimit(t *testing.T) {
	tenants := []*v1.Tenant{{}, {Weight: 1000, MaxPendingJobs: 1 << 40, MaxStoredBytes: 1<<30 + 1}, {MaxStoredBytes: 3 << 50}}
	for _, per := range []time.Duration{time.Millisecond, time.Second, 1500 * time.Millisecond, time.Minute, 90 * time.Minute, day} {
		tenants = append(tenants, &v1.Tenant{StartRate: &v1.Rate{Starts: 1000, Per: durationpb.New(per)}})
	}
	for _, want := range tenants {
		got := &v1.Tenant{}
		for _, f := range tenantLimits {
			if err := f.parse(got, f.text(want)); err != nil {
				t.Errorf("%s of %v: %v", f.Name, want, err)
			}
		}
		if !proto.Equal(got, want) {
			t.Errorf("%v became %v", want, got)
		}
	}
}

func TestALimitThatCouldBeMisreadIsRejected(t *testing.T) {
	for _, text := range []string{"1,5", "1.000", "-1", "10k", "4294967297"} {
		if q := (&v1.Queue{}); queueLimits[0].parse(q, text) == nil {
			t.Errorf("%q was read as %d", text, q.Concurrency)
		}
	}
}
