package rows

import (
	"github.com/carillon-scheduler/carillon/fsm/keys"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// SealOf returns the split that has sealed a shard, or nil. It is cheap enough to precede every read.
func SealOf(r Reader) *storagev1.Split {
	meta, _ := r.Get(keys.Meta())
	if seal, _ := FieldBytes(meta, MetaSeal); seal == nil {
		return nil
	}
	return ReadMeta(r).Split
}
