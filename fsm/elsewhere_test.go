package fsm

import (
	"testing"

	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// manyLeases is a shard that has only a number of identical leases.
type manyLeases int

func (manyLeases) Get([]byte) ([]byte, bool) { return nil, false }

func (n manyLeases) Scan(start, _ []byte, fn func(key, value []byte) bool) {
	value := mustEncode((&storagev1.Execution{Tenant: "other", Template: &storagev1.Template{Queue: "q"}}).MarshalVT())
	for range n {
		if start[0] != KindLeased || !fn(start, value) {
			return
		}
	}
}

func TestTheSearchForExecutionsInOtherQueuesIsBounded(t *testing.T) {
	// The seek for the backlog counts as a row.
	for leases, want := range map[manyLeases]bool{maxHintRows - 1: true, maxHintRows: false} {
		found, complete := HasExecutionElsewhere(leases, &storagev1.Filter{Tenant: "acme"}, func(string) bool { return true })
		if found || complete != want {
			t.Errorf("%d leases: found is %t and complete is %t", leases, found, complete)
		}
	}
}
