package integration

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"connectrpc.com/connect/v2"

	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// tenant is a tenant's settings once what it had before its quota is counted.
func (s *server) tenant(name string) (t *carillonv1.Tenant) {
	s.t.Helper()
	await(s.t, "the usage of tenant "+name+" is counted", func() bool {
		t = call(s.t, s.tenants().GetTenant, &carillonv1.GetTenantRequest{Name: name}).GetTenant()
		return t.GetUsage() != nil && !t.GetUsage().GetCounting()
	})
	return t
}

// later is a create of a job that waits for an hour.
func later(tenant, id string) *carillonv1.CreateJobRequest {
	return &carillonv1.CreateJobRequest{Job: &carillonv1.JobSpec{Tenant: tenant, Id: id, Schedule: in(time.Hour)}}
}

// overQuota checks that a call was refused for a tenant's quota.
func overQuota(t *testing.T, err error, text string) {
	t.Helper()
	if connect.CodeOf(err) != connect.CodeResourceExhausted || !strings.Contains(fmt.Sprint(err), text) {
		t.Errorf("got %v; want resource_exhausted: %s", err, text)
	}
}

// TestQuotaOfPendingJobs: a tenant gets as many jobs as its quota says, whatever it had before, and not one more, also after a
// restart; what was accepted stays, and room that is made is room.
func TestQuotaOfPendingJobs(t *testing.T) {
	parallel(t)
	s := startServer(t, "")
	for i := range 5 {
		call(t, s.jobs().CreateJob, later("acme", fmt.Sprint("before-", i)))
	}
	s.cli("tenants", "create", "acme", "--max-pending", "10")
	s.tenant("acme")
	batch := &carillonv1.BatchCreateJobsRequest{}
	for i := range 8 {
		batch.Items = append(batch.Items, later("acme", fmt.Sprint("batch-", i)))
	}
	accepted := 0
	for _, r := range call(t, s.jobs().BatchCreateJobs, batch).GetResults() {
		if r.GetError() == nil {
			accepted++
		} else if e := r.GetError(); e.GetCode() != "resource_exhausted" || e.GetRetryAfter() != nil {
			t.Errorf("got %v", e)
		}
	}
	if accepted != 5 {
		t.Errorf("%d jobs of a batch were accepted, there was room for 5", accepted)
	}
	const full = `tenant "acme" has 10 of 10 pending jobs`
	for _, isRestarted := range []bool{false, true} {
		if isRestarted {
			s.kill()
			s.start()
		}
		_, err := try(s.jobs().CreateJob, later("acme", "more"))
		overQuota(t, err, full)
		_, err = try(s.jobs().PutJob, &carillonv1.PutJobRequest{Id: "put", Tenant: "acme", Job: later("", "").GetJob()})
		overQuota(t, err, full)
		// The first answer is as good as it was, and others have nothing to do with it.
		call(t, s.jobs().CreateJob, later("acme", "before-0"))
		call(t, s.jobs().CreateJob, later("other", fmt.Sprint("free-", isRestarted)))
		if got := s.tenant("acme").GetUsage().GetPendingJobs(); got != 10 {
			t.Errorf("%d pending jobs", got)
		}
	}
	call(t, s.jobs().DeleteJob, &carillonv1.DeleteJobRequest{Tenant: "acme", Id: "before-0"})
	call(t, s.jobs().CreateJob, later("acme", "more"))
	_, err := try(s.jobs().CreateJob, later("acme", "another"))
	overQuota(t, err, full)
	s.cli("tenants", "update", "acme", "--max-pending", "0")
	call(t, s.jobs().CreateJob, later("acme", "another"))
}

// TestQuotaIsForNewJobs: what exists already takes no room from new jobs that come along with it.
func TestQuotaIsForNewJobs(t *testing.T) {
	parallel(t)
	s := startServer(t, "")
	s.cli("tenants", "create", "acme", "--max-pending", "3")
	s.tenant("acme")
	batch := &carillonv1.BatchCreateJobsRequest{Items: []*carillonv1.CreateJobRequest{later("acme", "a"), later("acme", "b")}}
	call(t, s.jobs().BatchCreateJobs, batch)
	batch.Items = append(batch.Items, later("acme", "c"), later("acme", "d"))
	var refused []int
	for i, r := range call(t, s.jobs().BatchCreateJobs, batch).GetResults() {
		if r.GetError() != nil {
			refused = append(refused, i)
		}
	}
	if !slices.Equal(refused, []int{3}) {
		t.Errorf("refused are %v of a batch of two old jobs and two new ones, with room for one", refused)
	}

	const jobs = 40
	s.cli("tenants", "create", "files", "--max-pending", fmt.Sprint(jobs))
	s.tenant("files")
	file := filepath.Join(t.TempDir(), "jobs.yaml")
	apply := func(n int, queue string) string {
		var text strings.Builder
		for i := range n {
			fmt.Fprintf(&text, "---\nid: job-%d\nqueue: %s\nschedule: {every: {interval: 1h}}\n", i, queue)
		}
		if err := os.WriteFile(file, []byte(text.String()), 0o600); err != nil {
			t.Fatal(err)
		}
		return s.cli("apply", "--tenant", "files", "-f", file)
	}
	apply(jobs-2, "q")
	apply(jobs-1, "q")     // the others are unchanged
	apply(jobs, "another") // the others are changed
	if got := s.tenant("files").GetUsage().GetPendingJobs(); got != jobs {
		t.Errorf("%d pending jobs, want %d", got, jobs)
	}
}

// TestQuotaOfReadyExecutions: triggers fill it, a worker makes room; recurring jobs fire whatever the quota says.
func TestQuotaOfReadyExecutions(t *testing.T) {
	parallel(t)
	s := startServer(t, "", "--shards", "2")
	s.cli("tenants", "create", "acme", "--max-ready", "3", "--max-stored", "1MiB")
	s.tenant("acme")
	call(t, s.jobs().CreateJob, &carillonv1.CreateJobRequest{Job: &carillonv1.JobSpec{
		Tenant: "acme", Id: "recurs", Queue: "q", Schedule: every(time.Hour, soon(time.Hour)),
	}})
	trigger := func() error {
		_, err := try(s.jobs().TriggerJob, &carillonv1.TriggerJobRequest{Tenant: "acme", Id: "recurs"})
		return err
	}
	for range 3 {
		if err := trigger(); err != nil {
			t.Fatal(err)
		}
	}
	const full = `tenant "acme" has 3 of 3 ready executions`
	overQuota(t, trigger(), full)
	_, err := try(s.jobs().CreateJob, later("acme", "job"))
	overQuota(t, err, full)
	s.complete(succeeded(s.claimOne("w", "q"), "w", "done"), succeededState)
	if err := trigger(); err != nil {
		t.Error(err)
	}
	call(t, s.jobs().UpdateJob, &carillonv1.UpdateJobRequest{Tenant: "acme", Id: "recurs", Job: &carillonv1.JobPatch{
		Schedule: every(time.Second, soon(0)),
	}})
	await(t, "the recurring job fires", func() bool { return s.tenant("acme").GetUsage().GetReadyExecutions() > 4 })
	out := strings.Join(strings.Fields(s.cli("tenants", "get", "acme")), " ")
	if !strings.Contains(out, " of 3 stored ") || !strings.Contains(out, " of 1MiB ") || !strings.Contains(out, " of any ready ") {
		t.Error(out)
	}
}

// TestQuotaInACluster: all nodes know within a moment what a tenant has, wherever its jobs are.
func TestQuotaInACluster(t *testing.T) {
	parallel(t)
	f := startFleet(t, 3, "--shards", "4")
	f.nodes[0].cli("tenants", "create", "acme", "--max-pending", "50")
	for _, s := range f.nodes {
		s.tenant("acme")
	}
	// What one node lets in it counts at once, whoever leads the shard.
	accepted := 0
	for i := range 70 {
		if _, err := try(f.nodes[0].jobs().CreateJob, later("acme", fmt.Sprint("job-", i))); err == nil {
			accepted++
		}
	}
	t.Logf("%d of 70 jobs accepted by one node", accepted)
	if accepted < 45 || accepted > 55 {
		t.Errorf("%d jobs accepted, the quota is 50", accepted)
	}
	for _, s := range f.nodes {
		await(t, "the node knows of all", func() bool {
			return int(s.tenant("acme").GetUsage().GetPendingJobs()) == accepted
		})
	}
}

// TestQuotaHoldsFromItsFirstMoment: a new tenant gets no more than its quota while the shards are still looked through for it.
func TestQuotaHoldsFromItsFirstMoment(t *testing.T) {
	parallel(t)
	s := startServer(t, "")
	for n := range 5 {
		tenant := fmt.Sprint("new-", n)
		batch := &carillonv1.BatchCreateJobsRequest{}
		for i := range 60 {
			batch.Items = append(batch.Items, later(tenant, fmt.Sprint("job-", i)))
		}
		call(t, s.tenants().CreateTenant, &carillonv1.CreateTenantRequest{Tenant: &carillonv1.Tenant{Name: tenant, MaxPendingJobs: 3}})
		accepted := 0
		for _, r := range call(t, s.jobs().BatchCreateJobs, batch).Results {
			if r.GetReceipt() != nil {
				accepted++
			}
		}
		if accepted != 3 {
			t.Errorf("%s: %d jobs were accepted, and the quota is 3", tenant, accepted)
		}
	}
}

// TestOneBatchDoesNotPassTheQuotaOfBytes: all that a job stores counts while it is under way, not only its payload.
func TestOneBatchDoesNotPassTheQuotaOfBytes(t *testing.T) {
	parallel(t)
	const quota = 10_000
	s := startServer(t, "")
	for tenant, header := range map[string]int{"small": 0, "named": 0, "large": 3000} {
		call(t, s.tenants().CreateTenant, &carillonv1.CreateTenantRequest{Tenant: &carillonv1.Tenant{Name: tenant, MaxStoredBytes: quota}})
		batch := &carillonv1.BatchCreateJobsRequest{}
		for i := range 500 {
			item := later(tenant, fmt.Sprint("job-", i))
			item.Job.Headers = map[string]string{"h": strings.Repeat("x", header)}
			if tenant == "named" {
				item.Job.Queue, item.Job.FairnessKey = strings.Repeat("q", 128), strings.Repeat("k", 128)
			}
			batch.Items = append(batch.Items, item)
		}
		call(t, s.jobs().BatchCreateJobs, batch)
		// The last job that finds room may be larger than that.
		if has := int(s.tenant(tenant).GetUsage().GetStoredBytes()); has < quota || has > quota+header+4*len(batch.Items[0].Job.Queue)+300 {
			t.Errorf("%s has %d bytes of %d", tenant, has, quota)
		}
	}
}

// TestQuotaAtANodeThatHasRestarted: it takes no work before it knows what the others have, also of a quota that was set while it was away.
func TestQuotaAtANodeThatHasRestarted(t *testing.T) {
	parallel(t)
	f := startFleet(t, 3, "--shards", "4")
	stays, back := f.nodes[0], f.nodes[2]
	call(t, stays.jobs().CreateJob, later("acme", "job"))
	for round := range 2 {
		back.kill()
		if round == 0 {
			await(t, "the quota is set", func() bool {
				_, err := try(stays.tenants().CreateTenant, &carillonv1.CreateTenantRequest{Tenant: &carillonv1.Tenant{Name: "acme", MaxPendingJobs: 1}})
				return err == nil || connect.CodeOf(err) == connect.CodeAlreadyExists
			})
		}
		await(t, "the others lead all shards", func() bool {
			for i := range 20 {
				if _, err := try(stays.jobs().CreateJob, later("free", fmt.Sprint("job-", i))); err != nil {
					return false
				}
			}
			return stays.tenant("acme").GetUsage().GetPendingJobs() >= 1
		})
		back.start()
		var err error
		await(t, "the node answers", func() bool {
			_, err = try(back.jobs().CreateJob, later("acme", fmt.Sprint("more-", round)))
			return connect.CodeOf(err) != connect.CodeUnavailable
		})
		overQuota(t, err, `tenant "acme" has`)
	}
}
