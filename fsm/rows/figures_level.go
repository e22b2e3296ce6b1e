package rows

import (
	"github.com/carillon-scheduler/carillon/fsm/bound"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// RecordsFigures reports whether a shard stores figures per task. A stale read of data from before version 0.5.0 may find that it does not.
func RecordsFigures(meta *storagev1.Meta) bool { return meta.Level >= bound.FiguresLevel }
