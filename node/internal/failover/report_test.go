package failover

import (
	"errors"
	"testing"

	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
	"github.com/carillon-scheduler/carillon/shard"
	"github.com/carillon-scheduler/carillon/store"
)

// replacedRows is a snapshot whose rows have been replaced by a copy from another node.
type replacedRows struct{ store.Source }

func (replacedRows) NewIter(_, _ []byte) (store.Iterator, error) { return nil, store.ErrReplaced }

func TestAnInventoryThatMeetsAnInstallingReplicaCanBeRetried(t *testing.T) {
	_, err := ReadInventory(replacedRows{storeWith(t, mapAfter(), map[uint32]*storagev1.Meta{1: {}})}, nil)
	if _, ok := errors.AsType[*shard.Unavailable](err); !ok {
		t.Errorf("got %v", err)
	}
}
