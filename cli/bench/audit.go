package bench

import (
	"context"
	"fmt"
	"sync"
	"time"

	"github.com/cespare/xxhash/v2"
	"golang.org/x/sync/errgroup"

	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// fingerprint summarizes a set of jobs in 16 bytes: their count and the sum of the hashes of their names. Two different sets
// collide with a probability of 2^-64. It is safe for concurrent use.
type fingerprint struct {
	mu    sync.Mutex
	count int
	sum   uint64
}

func (p *fingerprint) add(tenant, id string) {
	h := xxhash.Sum64String(tenant + "/" + id)
	p.mu.Lock()
	defer p.mu.Unlock()
	p.count++
	p.sum += h
}

func (p *fingerprint) read() (count int, sum uint64) {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.count, p.sum
}

// auditCallers is the number of tenants whose jobs are listed concurrently.
const auditCallers = 4

// audit lists the jobs of all tenants in the given queues and compares them with the acknowledged ones. It returns the numbers
// of missing and unexpected jobs. If the counts match but the sets differ, it reports one of each.
func audit(ctx context.Context, a *api, queues []string, want *fingerprint) (missing, extra int, err error) {
	found := &fingerprint{}
	group, gctx := errgroup.WithContext(ctx)
	group.SetLimit(auditCallers)
	for t := range tenants {
		for _, queue := range queues {
			group.Go(func() error { return listInto(gctx, a, tenantName(t), queue, found) })
		}
	}
	if err := group.Wait(); err != nil {
		return 0, 0, err
	}
	wantCount, wantSum := want.read()
	count, sum := found.read()
	switch {
	case count == wantCount && sum != wantSum:
		return 1, 1, nil
	default:
		return max(0, wantCount-count), max(0, count-wantCount), nil
	}
}

// listInto adds a tenant's jobs in queue to found. An empty queue name selects all queues.
func listInto(ctx context.Context, a *api, tenant, queue string, found *fingerprint) error {
	req := &carillonv1.ListJobsRequest{Tenant: tenant, Queue: queue, PageSize: 1000}
	for start := time.Now(); ; {
		resp, err := a.jobs.ListJobs(ctx, req)
		if err != nil && worthRetrying(ctx, err) && time.Since(start) < retryLimit {
			if err := wait(ctx, retryPause); err != nil {
				return err
			}
			continue
		}
		if err != nil {
			return fmt.Errorf("list jobs of tenant %s: %w", tenant, err)
		}
		for _, job := range resp.GetJobs() {
			found.add(job.GetTenant(), job.GetId())
		}
		if req.PageToken = resp.GetNextPageToken(); req.PageToken == "" {
			return nil
		}
		start = time.Now()
	}
}
