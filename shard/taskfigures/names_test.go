package taskfigures

import (
	"fmt"
	"maps"
	"testing"
	"time"

	"github.com/carillon-scheduler/carillon/fsm/rows"
	"github.com/carillon-scheduler/carillon/internal/api/taskname"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// unnamedRecurring returns a daily job without a handler, which is a task of its own.
func (s *testShard) unnamedRecurring() *storagev1.CreateJob {
	job := s.job("")
	job.Schedule = &storagev1.Schedule{Every: &storagev1.Every{IntervalMs: dayMS, AnchorMs: s.nowMS + 1}}
	return job
}

// distinctCommand returns a job with a command that no other job has.
func (s *testShard) distinctCommand() *storagev1.CreateJob {
	job := s.job("")
	job.JobId = fmt.Sprintf("report-%08x", s.jobs)
	job.Template.ContentType = taskname.ScriptType
	job.Template.Payload = fmt.Append(nil, "#!/bin/sh\nreport ", s.jobs, "\n")
	return job
}

// runForTenant runs n new jobs of a tenant.
func (s *testShard) runForTenant(tenant string, n int, newJob func() *storagev1.CreateJob) {
	s.t.Helper()
	var jobs []*storagev1.CreateJob
	for range n {
		job := newJob()
		job.Tenant = tenant
		jobs = append(jobs, job)
	}
	s.create(jobs...)
	s.wait(time.Second)
	s.finish(succeeded, s.start()...)
}

// nameCount has the runs of a tenant's tasks that have their own figures, and those of the others.
type nameCount struct{ ownRuns, otherRuns uint64 }

// expectRunsByTenant checks a list of all tenants' tasks, and a list of each tenant's.
func (s *testShard) expectRunsByTenant(want map[string]nameCount) {
	s.t.Helper()
	read := func(tenant string) map[string]nameCount {
		q := s.query(time.Hour)
		q.Tenant = tenant
		got := map[string]nameCount{}
		for _, task := range s.list(q).Tasks {
			count := got[task.Tenant]
			if task.Name == taskname.Other {
				count.otherRuns += task.Figures.Runs
			} else {
				count.ownRuns += task.Figures.Runs
			}
			got[task.Tenant] = count
		}
		return got
	}
	if got := read(""); !maps.Equal(got, want) {
		s.t.Fatalf("the runs by tenant are %v, want %v", got, want)
	}
	for tenant, count := range want {
		if got := read(tenant)[tenant]; got != count {
			s.t.Fatalf("read alone, tenant %s has the runs %v, want %v", tenant, got, count)
		}
	}
}

// expectRunsWhileCounting checks the runs before and after each part of a batch, which is stored by a new leader every time.
func (s *testShard) expectRunsWhileCounting(want map[string]nameCount) {
	s.t.Helper()
	for rows.ReadMeta(s.rows()).FiguresOffset == 0 {
		s.expectRunsByTenant(want)
		s.storeNext(ReadBatch(s.rows()))
	}
	s.expectRunsByTenant(want)
}

func TestTenantsShareALimitOnJobsAndCommandsButNotOnHandlers(t *testing.T) {
	for kind, c := range map[string]struct {
		newJob   func(*testShard) *storagev1.CreateJob
		isShared bool
	}{
		"job":     {(*testShard).unnamedRecurring, true},
		"command": {(*testShard).distinctCommand, true},
		"handler": {func(s *testShard) *storagev1.CreateJob { return s.job(fmt.Sprint("h", s.jobs)) }, false},
	} {
		t.Run(kind, func(t *testing.T) {
			s := newShard(t)
			const jobs = MaxNames + 1
			want := map[string]nameCount{"a": {MaxNames, 1}, "b": {MaxNames, 1}, "c": {MaxNames, 1}, "d": {MaxNames, 1}, "e": {MaxNames, 1}}
			if c.isShared {
				want["e"] = nameCount{reservedNames, jobs - reservedNames}
			}
			for _, tenant := range []string{"a", "b", "c", "d", "e"} {
				s.runForTenant(tenant, jobs, func() *storagev1.CreateJob { return c.newJob(s) })
			}
			s.expectRunsWhileCounting(want)
		})
	}
}

func TestOneTenantsRunsAreReadOnceIfItsOtherTasksAreStoredBeforeAnyJob(t *testing.T) {
	s := newShard(t)
	want := map[string]nameCount{}
	for _, tenant := range []string{"b", "c", "d", "e"} {
		s.runForTenant(tenant, MaxNames, s.unnamedRecurring)
		want[tenant] = nameCount{MaxNames, 0}
	}
	// Shorter names are stored first, so the first part has these handlers and "(other)".
	const handlers, jobs = cellsPerCommand - 1, 50
	s.runForTenant("a", handlers, func() *storagev1.CreateJob { return s.job(fmt.Sprint("h", s.jobs)) })
	s.runForTenant("a", jobs, s.unnamedRecurring)
	want["a"] = nameCount{handlers + reservedNames, jobs - reservedNames}
	s.expectRunsWhileCounting(want)
}

func TestTheRowsForManyTenantsJobsAreFarFewerThanTheirRuns(t *testing.T) {
	const tenants = 40
	s := newShard(t)
	for i := range tenants {
		s.runForTenant(fmt.Sprint("t", i), MaxNames, s.unnamedRecurring)
	}
	rows := 0
	for b := ReadBatch(s.rows()); b != nil; b = ReadBatch(s.rows()) {
		for !b.IsDone() {
			rows += len(s.storeNext(b).PutFigures.Rows)
		}
	}
	// Each tenant also has a series for its other tasks, and two sets of names.
	series := maxSharedNames + tenants*(reservedNames+1)
	if limit := series*len(resolutions) + 2*tenants + 1; rows > limit {
		t.Errorf("%d runs took %d rows, want at most %d", tenants*MaxNames, rows, limit)
	}
}
