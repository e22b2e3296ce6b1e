package fsm

import (
	"github.com/carillon-scheduler/carillon/fsm/internal/undelete"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// SaveJobs reads the jobs that match a filter from a backup's shard, as the items of UndeleteJobs and in the order in which to restore
// them. visit gets each part of a job, with descriptions of what had to be omitted, and returns whether it wants the job's next part.
// Its first error ends the call.
func SaveJobs(r Reader, f *storagev1.Selection, visit func(part *storagev1.SavedJob, omitted []string) (wantsMore bool, err error)) error {
	return undelete.Save(r, f, visit)
}

// FitsUndelete reports whether the items are within the limits of one UndeleteJobs command.
func FitsUndelete(items ...*storagev1.SavedJob) bool { return undelete.Fits(items...) }

// PreviewUndelete returns the result that c would have at nowMS. It assumes that a deleted tenant is created again first.
func PreviewUndelete(r Reader, c *storagev1.UndeleteJobs, nowMS int64) Result {
	return undelete.Preview(r, c, nowMS)
}
