package fsm

import (
	"github.com/carillon-scheduler/carillon/fsm/internal/bound"
	"github.com/carillon-scheduler/carillon/fsm/internal/keys"
	"github.com/carillon-scheduler/carillon/fsm/internal/query"
	"github.com/carillon-scheduler/carillon/fsm/internal/rows"
	"github.com/carillon-scheduler/carillon/internal/api/taskname"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// RecordsFigures reports whether a shard stores figures per task. A stale read of data from before version 0.5.0 may find that it does not.
func RecordsFigures(meta *storagev1.Meta) bool { return meta.Level >= bound.FiguresLevel }

// TaskNameOf returns the task that e belongs to. The name may share memory with e, whose JobId must be set.
func TaskNameOf(e *storagev1.Execution) taskname.Task { return rows.TaskNameOf(e) }

// FiguresPrefix starts the keys of the rows of PutFigures that housekeeping removes at expiresMS.
func FiguresPrefix(expiresMS int64) []byte { return keys.Figures(expiresMS) }

// ScanEndedAttempts calls fn with each event that ends an attempt, in the records from one offset up to another. The event is valid only
// during the call. Before each record it calls mayRead with the record's time and size, and stops if that returns false. It returns the
// offset of the first record that it has not read.
func ScanEndedAttempts(r Reader, from, to uint64, mayRead func(atMS int64, size int) bool, fn func(*storagev1.Event)) (next uint64) {
	return query.ScanEndedAttempts(r, from, to, mayRead, fn)
}
