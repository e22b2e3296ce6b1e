package rows

import (
	"github.com/carillon-scheduler/carillon/internal/api/jobheader"
	"github.com/carillon-scheduler/carillon/internal/api/taskname"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// TaskNameOf returns the task that e belongs to. The name may share memory with e, whose JobId must be set.
func TaskNameOf(e *storagev1.Execution) taskname.Task {
	t := e.Template
	s := taskname.Source{JobID: e.JobId, Queue: t.GetQueue(), ContentType: t.GetContentType(), Payload: t.GetPayload(), IsOneShot: e.OneShot}
	for _, header := range t.GetHeaders() {
		switch key := header.GetKey(); {
		case key == jobheader.Handler:
			s.Handler = header.Value
		case key == jobheader.Step && IsStep(e):
			s.Step = header.Value
		}
	}
	return taskname.Of(&s)
}
