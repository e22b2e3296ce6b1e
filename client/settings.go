package client

import (
	"context"
	"errors"
	"iter"

	"github.com/carillon-scheduler/carillon/internal/api/paging"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// CreateQueue stores settings, such as rate and concurrency limits, for a queue that
// has none. A queue can be used without creating it. The response lists the shards
// that have not applied the settings yet.
func (c *Client) CreateQueue(
	ctx context.Context, req *carillonv1.CreateQueueRequest,
) (*carillonv1.CreateQueueResponse, error) {
	return unary(ctx, c, standard, c.queues.CreateQueue, req)
}

// GetQueue returns a queue's settings, or [ErrNotFound] if it has none. With
// req.WithCounts it adds the backlog, and also returns a queue that has only executions.
func (c *Client) GetQueue(ctx context.Context, req *carillonv1.GetQueueRequest) (*carillonv1.Queue, error) {
	res, err := unary(ctx, c, counting(req.GetCountAll()), c.queues.GetQueue, req)
	return res.GetQueue(), err
}

// GetQueueDemand counts a queue's executions that are running or could start now, given
// its pauses and limits. Scale workers by it. It is 0 for an idle or unknown queue.
func (c *Client) GetQueueDemand(
	ctx context.Context, req *carillonv1.GetQueueDemandRequest,
) (*carillonv1.GetQueueDemandResponse, error) {
	return unary(ctx, c, standard, c.scaling.GetQueueDemand, req)
}

// counting returns the policy of a call that counts executions. Counting all of them
// reads as many rows as verification.
func counting(all bool) policy {
	if all {
		return verification
	}
	return standard
}

// ListQueues iterates over the queues that have settings, or ready, running, retrying
// or dead executions, paging like [Client.ListJobs]. If a backlog's count is only a
// lower bound, queues may be missing; set req.CountAll to get all of them.
func (c *Client) ListQueues(
	ctx context.Context, req *carillonv1.ListQueuesRequest,
) iter.Seq2[*carillonv1.Queue, error] {
	return paging.Items(pages(ctx, c, counting(req.GetCountAll()), c.queues.ListQueues, req), (*carillonv1.ListQueuesResponse).GetQueues)
}

// UpdateQueue changes the settings named in req. If req has an expected version, the
// call is retried only if the failed try is known to have had no effect, so that it
// never reports a version conflict with itself.
func (c *Client) UpdateQueue(
	ctx context.Context, req *carillonv1.UpdateQueueRequest,
) (*carillonv1.UpdateQueueResponse, error) {
	return unary(ctx, c, standard, c.queues.UpdateQueue, req)
}

// DeleteQueue removes a queue's settings and keeps its jobs and executions. It is
// retried only if the failed try is known to have had no effect.
func (c *Client) DeleteQueue(
	ctx context.Context, req *carillonv1.DeleteQueueRequest,
) (*carillonv1.DeleteQueueResponse, error) {
	return unary(ctx, c, standard, c.queues.DeleteQueue, req)
}

// CreateTenant stores settings for a tenant that has none.
func (c *Client) CreateTenant(
	ctx context.Context, req *carillonv1.CreateTenantRequest,
) (*carillonv1.CreateTenantResponse, error) {
	return unary(ctx, c, standard, c.tenants.CreateTenant, req)
}

// GetTenant returns a tenant's settings, or [ErrNotFound] if it has none.
func (c *Client) GetTenant(ctx context.Context, req *carillonv1.GetTenantRequest) (*carillonv1.Tenant, error) {
	res, err := unary(ctx, c, standard, c.tenants.GetTenant, req)
	return res.GetTenant(), err
}

// ListTenants iterates over the tenants that have settings, paging like
// [Client.ListJobs].
func (c *Client) ListTenants(
	ctx context.Context, req *carillonv1.ListTenantsRequest,
) iter.Seq2[*carillonv1.Tenant, error] {
	return paging.Items(pages(ctx, c, standard, c.tenants.ListTenants, req), (*carillonv1.ListTenantsResponse).GetTenants)
}

// UpdateTenant changes the settings named in req. It is retried like
// [Client.UpdateQueue].
func (c *Client) UpdateTenant(
	ctx context.Context, req *carillonv1.UpdateTenantRequest,
) (*carillonv1.UpdateTenantResponse, error) {
	return unary(ctx, c, standard, c.tenants.UpdateTenant, req)
}

// DeleteTenant deletes all of a tenant's jobs, executions and history, and then its
// settings. It waits for the task like [Client.RequeueDeadLetters].
func (c *Client) DeleteTenant(ctx context.Context, req *carillonv1.DeleteTenantRequest) (*carillonv1.Task, error) {
	var before *carillonv1.Task
	return c.finish(ctx, func(ctx context.Context) (*carillonv1.Task, error) {
		res, err := unary(ctx, c, task, c.tenants.DeleteTenant, req)
		if before != nil && errors.Is(err, ErrNotFound) {
			// The tenant existed when this call began, so the deletion has finished.
			before.Finished = true
			return before, nil
		}
		if err == nil {
			before = res.GetTask()
			// The first call checked the version, and the deletion has changed it
			// since.
			req = &carillonv1.DeleteTenantRequest{Name: req.GetName()}
		}
		return res.GetTask(), err
	})
}
