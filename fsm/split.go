package fsm

import (
	"github.com/carillon-scheduler/carillon/fsm/internal/rows"
	"github.com/carillon-scheduler/carillon/fsm/internal/split"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// NewSplitCopy starts one replica's copy for a split. The children must have no rows.
func NewSplitCopy(s *storagev1.Split) *SplitCopy { return split.NewCopy(s) }

// DecodeSplitCopy resumes a copy from the result of its Encode method.
func DecodeSplitCopy(encoded []byte) (*SplitCopy, error) { return split.DecodeCopy(encoded) }

// SplitViews returns the rows that each child gets from a shard whose split has begun. It reads all
// rows once, to count them. The views store nothing, and are valid while parent does not change.
func SplitViews(parent Reader) (heir, other Reader) { return split.Views(parent) }

// SealOf returns the split that has sealed a shard, or nil. It is cheap enough to precede every read.
func SealOf(r Reader) *storagev1.Split {
	meta, _ := r.Get(MetaKey())
	if seal, _ := rows.FieldBytes(meta, rows.MetaSeal); seal == nil {
		return nil
	}
	return ReadMeta(r).Split
}

func SealedRefusal(s *storagev1.Split) *Refusal { return split.SealedRefusal(s) }
