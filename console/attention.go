package console

import (
	"fmt"
	"slices"
	"sync"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/carillon-scheduler/carillon/internal/text/statename"
	v1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

const (
	// The overview shows shownFindings of each check at once, and up to maxFindings on request.
	shownFindings = 5
	maxFindings   = 100
	// maxCheckedQueues is how many queues the overview checks.
	maxCheckedQueues = 1000
	// oldBacklog is how long an execution may be ready in a queue that has workers, as in the alert CarillonBacklogOld.
	oldBacklog = 15 * time.Minute
)

// finding is something that needs attention.
type finding struct {
	Badge badge
	// Subject is the text of the link to Address, the page that shows the cause. Name is set instead if the subject is a job.
	Subject, Address string
	Name             *jobName
	// Place, if set, says where the subject is.
	Place, Detail string
	// Time, if set, completes Detail with its distance from now.
	Time *timestamppb.Timestamp
}

// checkResult is what one of the overview's checks has found.
type checkResult struct {
	Findings []finding
	// Gap says what could not be checked, if anything.
	Gap string
	// IsWithheld means that a live refresh could not repeat the check, so the page keeps its earlier findings.
	IsWithheld bool
}

// Shown returns the findings that are always visible, and Folded those that the visitor can unfold.
func (c checkResult) Shown() []finding { return c.Findings[:min(len(c.Findings), shownFindings)] }
func (c checkResult) Folded() []finding {
	return c.Findings[len(c.Shown()):min(len(c.Findings), maxFindings)]
}

// Omitted counts the findings beyond those.
func (c checkResult) Omitted() int { return max(len(c.Findings)-maxFindings, 0) }

// attention is the data of the part "attention".
type attention struct {
	Alarms []alarmGroup
	Tasks  checkResult
	// Results are those of the other checks.
	Results []checkResult
}

// runChecks runs the overview's checks concurrently.
func runChecks(r *request) attention {
	checks := []func(*request) checkResult{checkQueues, checkSchedules, checkDeadLetters}
	a := attention{Results: make([]checkResult, len(checks))}
	var running sync.WaitGroup
	running.Go(func() { a.Tasks = checkTasks(r) })
	for i, check := range checks {
		running.Go(func() { a.Results[i] = check(r) })
	}
	running.Wait()
	return a
}

// Count returns the number of things that need attention.
func (a attention) Count() int { return a.CountWithoutTasks() + len(a.Tasks.Findings) }

// CountWithoutTasks leaves out the check that a live refresh may not be able to repeat.
func (a attention) CountWithoutTasks() int {
	count := len(a.Alarms)
	for _, result := range a.Results {
		count += len(result.Findings)
	}
	return count
}

// Gaps says what could not be checked. The page must not claim that all is well if there are any.
func (a attention) Gaps() (gaps []string) {
	for _, result := range append([]checkResult{a.Tasks}, a.Results...) {
		if result.Gap != "" {
			gaps = append(gaps, result.Gap)
		}
	}
	return gaps
}

// checkQueues finds the queues that have work and no worker, an old backlog, or stalled sequences.
func checkQueues(r *request) checkResult {
	listed, err := call(r, r.api.Queues.ListQueues, &v1.ListQueuesRequest{PageSize: maxCheckedQueues, AllStates: true, Stale: true})
	var workers *v1.ListWorkersResponse
	if slices.ContainsFunc(listed.GetQueues(), statename.IsStalled) {
		workers, err = call(r, r.api.Activity.ListWorkers, &v1.ListWorkersRequest{})
	}
	result := checkResult{Gap: missingNotice("The check of queues", err)}
	if listed.GetNextPageToken() != "" {
		result.Gap = "Only the first " + plural(len(listed.Queues), "queue") + " were checked."
	}
	unserved := statename.Unserved(listed.GetQueues(), workers)
	for _, q := range listed.GetQueues() {
		add := func(label, tone, detail string, at *timestamppb.Timestamp) {
			result.Findings = append(result.Findings, finding{
				Badge: badge{Label: label, Tone: tone}, Subject: "Queue " + q.Name, Address: r.link("queue", "name", q.Name), Detail: detail, Time: at,
			})
		}
		oldest := q.Backlog.GetOldestReadyTime()
		ready := plural(q.Backlog.GetReady(), "ready execution")
		if q.Backlog.GetReadyIsMore() {
			ready = "More than " + ready
		}
		if slices.Contains(unserved, q) {
			add("No workers", "bad", ready+", and no worker is serving the queue. The oldest was due", oldest)
		} else if oldest != nil && !q.Paused && r.now.Sub(oldest.AsTime()) >= oldBacklog {
			add("Backlog", "warn", ready+". The oldest was due", oldest)
		}
		if stalled := q.Backlog.GetStalledSequences(); stalled > 0 {
			add("Stalled", "bad", fmt.Sprintf("Dead letters block %s until you requeue or purge them.", plural(stalled, "sequence")), nil)
		}
	}
	return result
}

// checkDeadLetters finds the dead letters of the current tenant, and the other tenants that have some.
func checkDeadLetters(r *request) checkResult {
	res, err := callRedacted(r, r.api.Backlog.GroupDeadLetters, &v1.GroupDeadLettersRequest{Tenant: r.tenant})
	result := checkResult{Gap: missingNotice("The check for dead letters", err)}
	dead := badge{Label: "Dead letters", Tone: "bad"}
	if res.GetCount() > 0 {
		own := finding{Badge: dead, Subject: plural(res.Count, "dead letter") + " in " + r.tenant, Address: r.link("dead-letters")}
		if res.Incomplete {
			own.Subject = "At least " + own.Subject
		}
		for _, g := range res.Groups {
			if compareTimes(g.LastTime, own.Time) > 0 {
				own.Detail, own.Time = "The latest failed", g.LastTime
			}
		}
		result.Findings = append(result.Findings, own)
	}
	for _, tenant := range res.GetOtherTenants() {
		result.Findings = append(result.Findings, finding{
			Badge: dead, Subject: "Dead letters in " + tenant, Address: r.link("dead-letters", "tenant", tenant),
		})
	}
	return result
}
