package maintenance

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/carillon-scheduler/carillon/control"
	"github.com/carillon-scheduler/carillon/fsm/query"
	"github.com/carillon-scheduler/carillon/fsm/result"
	"github.com/carillon-scheduler/carillon/fsm/rows"
	"github.com/carillon-scheduler/carillon/node/internal/loop"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
	"github.com/carillon-scheduler/carillon/shard"
	"github.com/carillon-scheduler/carillon/shard/backend"
)

// Tenants implements backend.TenantStore. It stores the settings of tenants through Settings, and deletes tenants together with
// their jobs.
type Tenants struct {
	Settings *Settings
	Tasks    backend.TaskRunner
	Viewer   shard.Viewer
}

// tenantScanRows bounds the search for a tenant's jobs in a shard.
const tenantScanRows = 1000

// deletionsInterval is how often Run checks for unfinished deletions of tenants.
const deletionsInterval = time.Minute

// PutTenant stores a tenant's settings. See backend.TenantStore.
func (ts *Tenants) PutTenant(ctx context.Context, t *storagev1.TenantSettings, expected uint64) (*storagev1.TenantSettings, error) {
	stored, err := ts.Settings.put(ctx, control.Setting{Tenant: t}, expected)
	return stored.Tenant, err
}

// Tenant returns a tenant's settings.
func (ts *Tenants) Tenant(ctx context.Context, name string) (*storagev1.TenantSettings, error) {
	one, err := ts.Settings.get(ctx, control.Tenant, name)
	return one.Tenant, err
}

// Tenants returns the settings of all tenants that have any, ordered by name.
func (ts *Tenants) Tenants(ctx context.Context) ([]*storagev1.TenantSettings, error) {
	all, err := ts.Settings.list(ctx, control.Tenant)
	tenants := make([]*storagev1.TenantSettings, 0, len(all))
	for _, one := range all {
		tenants = append(tenants, one.Tenant)
	}
	return tenants, err
}

// DeleteTenant blocks the creation of jobs for the tenant, removes its jobs from every shard, and then removes its settings. If
// a deletion is already in progress, it waits for that one. A tenant without settings can be deleted as long as it has jobs.
func (ts *Tenants) DeleteTenant(ctx context.Context, name string, expected uint64) (backend.TaskProgress, error) {
	current, ok, err := ts.Settings.plane.GetSetting(ctx, control.Tenant, name)
	if err != nil {
		return backend.TaskProgress{}, settingsError(err)
	}
	if ok && current.Tenant.GetDeleting() {
		return ts.finishDeletion(ctx, name, current.Version())
	}
	if !ok || current.Deleted() {
		has, err := ts.tenantHasJobs(ctx, name)
		if err != nil {
			return backend.TaskProgress{}, err
		}
		if !has {
			return backend.TaskProgress{}, settingsError(&control.VersionError{Kind: control.Tenant, Name: name, Expected: backend.AnyVersion})
		}
	}
	// Every shard must reject the tenant's new jobs before the existing ones are removed, so a lagging shard is an error here.
	deleting, err := ts.Settings.put(ctx, control.Setting{
		Tenant: &storagev1.TenantSettings{Name: name, Deleting: true},
	}, expected)
	if err != nil {
		return backend.TaskProgress{}, lagIsUnavailable(err)
	}
	return ts.finishDeletion(ctx, name, deleting.Version())
}

// tenantHasJobs reports whether any shard has a job of the tenant.
func (ts *Tenants) tenantHasJobs(ctx context.Context, name string) (bool, error) {
	read := shard.Reading(ts.Viewer, false, func(_ uint32, r rows.Reader) (bool, error) {
		jobs, _ := query.ListJobs(r, query.JobQuery{Where: &storagev1.Selection{Tenant: name}}, nil, 1, tenantScanRows)
		return len(jobs) > 0, nil
	})
	found, err := shard.WithMap(ts.Settings.shards, func(m *shard.Map) ([]bool, error) {
		return shard.Gather(ctx, m.Shards(), shard.Concurrency, read)
	})
	return slices.Contains(found, true), err
}

// finishDeletion removes a tenant's jobs and then its settings. version is that of the settings that began the deletion.
func (ts *Tenants) finishDeletion(ctx context.Context, name string, version uint64) (backend.TaskProgress, error) {
	id := fmt.Sprintf("delete-tenant/%s/%d", name, version)
	progress, err := ts.Tasks.RunTask(ctx, &storagev1.StartTask{
		Id: id, Kind: storagev1.TaskKind_TASK_KIND_DELETE_TENANT, Filter: &storagev1.Filter{Tenant: name},
	})
	if err != nil || !progress.Finished {
		return progress, err
	}
	current, ok, err := ts.Settings.plane.GetSetting(ctx, control.Tenant, name)
	if err != nil {
		return progress, settingsError(err)
	}
	if !ok || !current.Tenant.GetDeleting() {
		return progress, nil // another caller has finished the deletion
	}
	_, err = ts.Settings.put(ctx, control.Setting{Tenant: &storagev1.TenantSettings{Name: name, Deleted: true}}, current.Version())
	var refused *shard.Refused
	if errors.As(err, &refused) && (refused.Refusal.Code == result.Aborted || refused.Refusal.Code == result.NotFound) {
		return progress, nil // another caller has just finished it, and the current settings may be those of a new tenant
	}
	return progress, lagIsUnavailable(err)
}

// Run finishes deletions that a restart interrupted or whose caller stopped waiting. It returns when ctx ends.
func (ts *Tenants) Run(ctx context.Context) error {
	for {
		wait := deletionsInterval
		tenants, err := ts.Tenants(ctx)
		for _, t := range tenants {
			if t.GetDeleting() && err == nil {
				_, err = ts.finishDeletion(ctx, t.GetName(), t.GetVersion())
			}
		}
		if err != nil {
			ts.Settings.failures.report(ctx, workTenants, "could not finish deleting tenants; will retry", "error", err)
			wait = settingsRetry
		}
		if loop.Sleep(ctx, wait) != nil {
			return nil
		}
	}
}

// lagIsUnavailable turns a *backend.Lagging into a retryable error, for operations that must not continue without every shard.
func lagIsUnavailable(err error) error {
	var lag *backend.Lagging
	if errors.As(err, &lag) {
		return &shard.Unavailable{Reason: err.Error(), RetryAfter: settingsRetry, Ambiguous: true}
	}
	return err
}
