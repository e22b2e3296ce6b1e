package journal

import (
	"cmp"
	"context"
	"fmt"
	"os"
	"strings"

	"github.com/carillon-scheduler/carillon/internal/api/idhash"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// This file recognizes a create that would do nothing because the caller's own job has its unique key. No job would run after that one has
// ended. Packages client and sqljobs call it.

// JobRef is the job that the caller is running. It is empty if there is none.
type JobRef struct{ Tenant, Queue, ID string }

// JobScope is implemented by the Scope in a handler's context.
type JobScope interface{ RunningJob() JobRef }

// RunningJob returns the job of the handler that ctx belongs to, or else the job for which `carillon work` has started this program.
func RunningJob(ctx context.Context) JobRef {
	if scope, ok := ctx.Value(ScopeKey{}).(JobScope); ok {
		return scope.RunningJob()
	}
	return JobRef{Tenant: os.Getenv("CARILLON_TENANT"), Queue: os.Getenv("CARILLON_QUEUE"), ID: os.Getenv("CARILLON_JOB_ID")}
}

// Holds reports whether j has the unique key of spec. It needs no server, because a job's id is derived from its key and its queue.
// A dead letter that was requeued to another queue keeps its id, but no longer holds the key in the first one.
func (j JobRef) Holds(spec *carillonv1.JobSpec) bool {
	key, queue := spec.GetUniqueKey(), cmp.Or(spec.GetQueue(), "default")
	if key == "" || j.Queue != queue || j.Tenant != cmp.Or(spec.GetTenant(), "default") {
		return false
	}
	return strings.HasPrefix(j.ID, idhash.KeyPrefix(idhash.TagOf(key), queue, key, ""))
}

// Refusal describes the mistake and its remedy.
func (j JobRef) Refusal() error {
	return fmt.Errorf("no job was created, because the running job %q has this unique key itself; to run it again later, snooze it: "+
		"return client.SnoozeFor from a handler, or exit with code 75 from a program", j.ID)
}
