package guard

import (
	"cmp"
	"sync"

	"github.com/carillon-scheduler/carillon/internal/api/access"
	v1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// The values of RedactHeader. The second is private to the console, for pages that show titles and nothing else that is protected.
const (
	redactAudited       = "audited"
	redactExceptSummary = "audited-except-summary"
)

// summary redacts the task and the command in a summary, which may be nil.
func (f *filter) summary(tenant, queue string, s *v1.JobSummary) {
	if (s.GetTask() != "" || s.GetCommand() != "") && f.hidesOn(tenant, queue, true, redactAudited) {
		s.Task, s.Command, s.Redacted = "", "", true
	}
}

// summaryAndTask is summary for a run, whose task may be named after the protected parts.
func (f *filter) summaryAndTask(tenant, queue string, s *v1.JobSummary, taskName *string) {
	isProtected := s.GetTask() != "" || s.GetCommand() != ""
	f.summary(tenant, queue, s)
	if isProtected && s.Redacted {
		*taskName = ""
	}
}

// upcoming redacts an upcoming run, and reports whether the caller may see it at all.
func (f *filter) upcoming(run *v1.UpcomingRun) bool {
	queue := cmp.Or(run.Queue, access.All)
	if !f.caller.MayRead(run.Tenant, queue) {
		return false
	}
	f.summary(run.Tenant, queue, run.JobSummary)
	return true
}

// SearchPermit returns a function that reports whether a search may compare its text with a task or command in a queue. A miss reveals
// something too, so the comparison is audited like a read. The function is safe for concurrent use while c is not used otherwise.
func (c *Caller) SearchPermit(tenant string) func(queue string) bool {
	var mu sync.Mutex
	return func(queue string) bool {
		mu.Lock()
		defer mu.Unlock()
		f := filter{caller: c}
		isHidden := f.hidesOn(tenant, cmp.Or(queue, access.All), true, redactAudited)
		c.searched += f.privileged
		return !isHidden
	}
}

// TaskNamePermit returns a function that reports whether a response may name the handlers and commands of a tenant's queue. Each queue is
// decided and audited once. The function is not safe for concurrent use.
func (c *Caller) TaskNamePermit() func(tenant, queue string) bool {
	decided := map[[2]string]bool{}
	return func(tenant, queue string) bool {
		isAllowed, ok := decided[[2]string{tenant, queue}]
		if !ok {
			isAllowed = c.SearchPermit(tenant)(queue)
			decided[[2]string{tenant, queue}] = isAllowed
		}
		return isAllowed
	}
}
