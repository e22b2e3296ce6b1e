package guard

import (
	"cmp"
	"context"
	"slices"

	"github.com/carillon-scheduler/carillon/internal/api/access"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// AuthorizeChild checks a job that a handler starts in its own tenant. A lease alone does not allow that. Like the rest of a
// worker's report, the job is not charged to the rate limits.
func (c *Caller) AuthorizeChild(ctx context.Context, tenant string, job *carillonv1.JobSpec) error {
	if err := c.requireConfirmed(); err != nil {
		return err
	}
	return c.authorizeFurther(ctx, func(s *scope) error { return s.newJob(tenant, job) })
}

// AuthorizeSignal checks the queue of a signal's recipient. The call's rule cannot: an execution may be in another queue than its
// job, and that of a paused job has no row.
func (c *Caller) AuthorizeSignal(ctx context.Context, e *storagev1.Execution) error {
	about := c.scope
	return c.authorizeFurther(ctx, func(s *scope) error {
		s.kind, s.tenant, s.name = about.kind, about.tenant, about.name
		return s.needStored(access.Write, e.Tenant, cmp.Or(e.Template.GetQueue(), access.All))
	})
}

// journal treats the values and errors of a journal like the result of its execution.
func (f *filter) journal(entries []*carillonv1.JournalEntry) error {
	c := f.caller
	tenant, queue := c.scope.tenant, cmp.Or(c.queues[c.scope.name], access.All)
	if err := c.requireRead(tenant, queue); err != nil {
		return err
	}
	hasData := func(e *carillonv1.JournalEntry) bool { return len(e.Result)+len(e.Error)+len(e.ErrorType) > 0 }
	if f.hides(tenant, queue, slices.ContainsFunc(entries, hasData)) {
		for _, e := range entries {
			e.Result, e.Error, e.ErrorType, e.Redacted = nil, "", "", hasData(e)
		}
	}
	return nil
}
