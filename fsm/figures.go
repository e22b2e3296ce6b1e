package fsm

import (
	"github.com/carillon-scheduler/carillon/fsm/internal/rows"
	"github.com/carillon-scheduler/carillon/internal/taskname"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// TaskNameOf returns the task that e belongs to. The name may share memory with e, whose JobId must be set.
func TaskNameOf(e *storagev1.Execution) taskname.Task { return rows.TaskNameOf(e) }
