// Package reconcile compares the occurrences that schedules name with the outcomes that a
// shard has recorded for them. Package reads calls it to serve Reconcile.
//
// It evaluates schedules itself and does not use a job's precomputed times or timers, so it
// also finds what the state machine or the cron expander got wrong. An occurrence without an
// outcome is reported as missing only if nothing can have removed the outcome and the
// current schedule is known to have applied. Otherwise it is reported as unknown.
//
// The package only reads. It has no shared state, starts no goroutines and reads no clock.
//
// The package is not stable: any release may change it.
package reconcile

import (
	"github.com/carillon-scheduler/carillon/cron/schedule"
	"github.com/carillon-scheduler/carillon/fsm/keys"
	"github.com/carillon-scheduler/carillon/fsm/quarantine"
	"github.com/carillon-scheduler/carillon/fsm/query"
	"github.com/carillon-scheduler/carillon/fsm/rows"
	"github.com/carillon-scheduler/carillon/fsm/settings"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

const (
	// jobsPerRead is the number of job rows that are decoded at once.
	jobsPerRead = 128
	// loadWork is the work charged for loading a shard's leased and ready executions. It
	// keeps one page from loading those of many shards.
	loadWork = 5000
)

// Query selects the occurrences to check.
type Query struct {
	// FromMS and ToMS are inclusive. ToMS must not be after NowMS.
	FromMS, ToMS int64
	// Tenant, Queue and JobID select jobs. Empty values match all.
	Tenant, Queue, JobID string
	NowMS, StuckAfterMS  int64
	// MinRetentionMS is the shortest retention that a queue or tenant can have.
	MinRetentionMS int64
	Calendar       *schedule.Calendar
	Access         Access
}

// Access describes what the caller may read.
type Access interface {
	// MayReadTenant reports whether the caller may read any queue of a tenant.
	MayReadTenant(tenant string) bool
	// MayRead reports whether the caller may read a queue of a tenant. An empty queue
	// stands for all queues.
	MayRead(tenant, queue string) bool
}

// Limits bounds one page.
type Limits struct {
	// Work counts row reads and evaluated cron occurrences. A page can exceed it by one
	// read of each place that holds a job's outcomes.
	Work int
	Gaps int
	// OutOfTime ends the page early. It covers schedules that are expensive to evaluate.
	OutOfTime func() bool
}

// Page checks occurrences, in one shard after another, until it reaches a limit.
type Page struct {
	query  Query
	limits Limits
	report report
	work   int
}

// NewPage returns an empty page.
func NewPage(q Query, limits Limits) *Page {
	return &Page{query: q, limits: limits, report: report{res: &carillonv1.ReconcileResponse{}}}
}

// Report returns what the page has found.
func (p *Page) Report() *carillonv1.ReconcileResponse { return p.report.res }

// Full reports whether the page has reached a limit.
func (p *Page) Full() bool { return p.fullAt(p.work) }

func (p *Page) fullAt(work int) bool {
	return work >= p.limits.Work || len(p.report.res.Gaps) >= p.limits.Gaps || p.limits.OutOfTime()
}

// CheckShard checks the jobs in a shard's snapshot, starting at a cursor, and returns the
// cursor to continue from, or nil at the end of the shard. The zero Cursor is the start.
// It always makes progress, even if the page is full.
func (p *Page) CheckShard(r rows.Reader, from Cursor) (*Cursor, error) {
	meta := rows.ReadMeta(r)
	s := &shardCheck{Page: p, rows: r, meta: meta, outcomes: query.NewOutcomeReader(r, meta), settings: newSettings(r, p.query.NowMS)}
	if from == (Cursor{}) {
		s.noteRemovedJobs()
		from.Job = keys.JobRef{Tenant: p.query.Tenant}
	}
	next, err := s.checkJobs(from)
	if p.work++; s.outcomes.Loaded() {
		p.work += min(loadWork, int(meta.Ready+meta.Leased))
	}
	return next, err
}

// CheckDeletedTenants reports the tenants that were deleted after the start of the range.
// Their jobs leave no rows. Every shard has the settings of all tenants, so r can be any.
func (p *Page) CheckDeletedTenants(r rows.Reader) {
	q := &p.query
	settings.ScanDeletedTenants(r, func(t *storagev1.TenantSettings) {
		if (q.Tenant == "" || q.Tenant == t.Name) && t.UpdatedMs >= q.FromMS && q.Access.MayReadTenant(t.Name) {
			p.report.unknown(unknownDeleted, keys.JobRef{Tenant: t.Name}, 0, min(t.UpdatedMs, q.ToMS))
		}
	})
}

// shardCheck is the part of a page that reads one snapshot.
type shardCheck struct {
	*Page
	rows     rows.Reader
	meta     *storagev1.Meta
	outcomes *query.OutcomeReader
	settings *shardSettings
}

// noteRemovedJobs reports that the range reaches back to jobs whose rows may be gone:
// one-shot jobs whose history has expired, and jobs that were deleted long ago.
func (s *shardCheck) noteRemovedJobs() {
	q := &s.query
	if q.Tenant != "" && q.JobID != "" {
		j := query.JobRow{Job: rows.ReadJob(s.rows, q.Tenant, q.JobID)}
		if j.Job != nil && j.Job.CreatedMs <= q.FromMS && q.Access.MayRead(q.Tenant, j.Queue()) {
			return
		}
	}
	if expiredToMS := s.meta.ExpiredToMs; q.FromMS <= expiredToMS {
		s.report.unknown(unknownRetention, keys.JobRef{}, 0, min(expiredToMS, q.ToMS))
	}
	// A restore or split moves jobs between shards without their share of the counter.
	hasAllJobs := s.meta.AcceptedTotal == s.meta.Jobs && quarantine.Latest(s.meta) == nil && s.meta.Birth == nil
	if deletedToMS := s.meta.ClockMs - query.DeletedJobKeptMS; q.FromMS <= deletedToMS && !hasAllJobs {
		s.report.unknown(unknownDeleted, keys.JobRef{}, 0, min(deletedToMS, q.ToMS))
	}
}

// checkJobs walks the job rows. It stops only in tenants that the caller may read, because
// the cursor contains the tenant's name.
func (s *shardCheck) checkJobs(from Cursor) (*Cursor, error) {
	q, limit := &s.query, jobsPerRead
	if q.JobID != "" {
		limit = 1
	}
	for at, progressed := from.Job, false; ; {
		rows := query.JobRowsFrom(s.rows, at, limit)
		for _, row := range rows {
			if q.Tenant != "" && row.Tenant != q.Tenant {
				return nil, nil
			}
			if !q.Access.MayReadTenant(row.Tenant) {
				at = afterTenant(row.Tenant)
				continue
			}
			if progressed && s.Full() {
				return &Cursor{Job: row.JobRef}, nil
			}
			var position position
			if row.JobRef == from.Job && row.Job.Incarnation == from.position.Incarnation {
				position = from.position
			}
			if next, err := s.checkJob(row, position); next != nil || err != nil {
				return next, err
			}
			at, progressed = s.after(row.JobRef), true
		}
		if len(rows) < limit {
			return nil, nil
		}
	}
}

// after returns the first name after job that the query can select.
func (s *shardCheck) after(job keys.JobRef) keys.JobRef {
	switch wanted := s.query.JobID; {
	case wanted == "":
		return keys.JobRef{Tenant: job.Tenant, JobID: job.JobID + "\x01"}
	case job.JobID < wanted:
		return keys.JobRef{Tenant: job.Tenant, JobID: wanted}
	}
	return afterTenant(job.Tenant)
}

func afterTenant(tenant string) keys.JobRef { return keys.JobRef{Tenant: tenant + "\x01"} }

// checkJob checks a job if the query selects it. It returns a cursor if the page became
// full before the job's end.
func (s *shardCheck) checkJob(row query.JobRow, from position) (*Cursor, error) {
	s.work++
	q, j := &s.query, row.Job
	if q.JobID != "" && q.JobID != row.JobID || !q.Access.MayRead(row.Tenant, row.Queue()) {
		return nil, nil
	}
	if q.Queue != "" && q.Queue != row.Queue() {
		if row.Queue() == "" && j.CreatedMs <= q.ToMS && j.DeletedMs >= q.FromMS { // it may have been in the queue
			s.report.unknown(unknownDeleted, row.JobRef, 0, min(j.DeletedMs, q.ToMS))
		}
		return nil, nil
	}
	if j.CreatedMs > q.FromMS && query.ReplacesDeletedJob(s.rows, row) {
		s.report.unknown(unknownDeleted, row.JobRef, 0, min(j.CreatedMs, q.ToMS))
	}
	c, err := newJobCheck(s, row, from)
	if c == nil || c.run() {
		return nil, err
	}
	return &Cursor{Job: row.JobRef, position: c.position}, nil
}
