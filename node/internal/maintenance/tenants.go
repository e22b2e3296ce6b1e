package maintenance

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/carillon-scheduler/carillon/fsm"
	"github.com/carillon-scheduler/carillon/node/control"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
	"github.com/carillon-scheduler/carillon/rpc"
)

// Tenants implements rpc.TenantStore. It adds the deletion of a tenant's jobs to its settings.
type Tenants struct {
	Settings *Settings
	Tasks    rpc.TaskRunner
	Viewer   rpc.Viewer
}

// tenantScanRows bounds the search for a tenant's jobs in a shard.
const tenantScanRows = 1000

// deletionsInterval is how often deletions of tenants are looked for that nobody waits for any more.
const deletionsInterval = time.Minute

// PutTenant stores a tenant's settings; see rpc.Backend.
func (ts *Tenants) PutTenant(ctx context.Context, t *storagev1.TenantSettings, expected uint64) (*storagev1.TenantSettings, error) {
	stored, err := ts.Settings.put(ctx, control.Setting{Tenant: t}, expected)
	return stored.Tenant, err
}

// Tenant returns a tenant's settings.
func (ts *Tenants) Tenant(ctx context.Context, name string) (*storagev1.TenantSettings, error) {
	one, err := ts.Settings.get(ctx, control.Tenant, name)
	return one.Tenant, err
}

// Tenants returns the settings of all tenants that have some, by name.
func (ts *Tenants) Tenants(ctx context.Context) ([]*storagev1.TenantSettings, error) {
	all, err := ts.Settings.list(ctx, control.Tenant)
	tenants := make([]*storagev1.TenantSettings, 0, len(all))
	for _, one := range all {
		tenants = append(tenants, one.Tenant)
	}
	return tenants, err
}

// DeleteTenant refuses the tenant's creates from now on, removes its jobs in every shard, and then its settings. Asked again
// while that goes on, it waits for the same. A tenant without settings can be deleted as long as it has jobs.
func (ts *Tenants) DeleteTenant(ctx context.Context, name string, expected uint64) (rpc.TaskProgress, error) {
	current, ok, err := ts.Settings.plane.GetSetting(ctx, control.Tenant, name)
	if err != nil {
		return rpc.TaskProgress{}, settingsError(err)
	}
	if ok && current.Tenant.GetDeleting() {
		return ts.finishDeletion(ctx, name, current.Version())
	}
	if !ok || current.Deleted() {
		has, err := ts.tenantHasJobs(ctx, name)
		if err != nil {
			return rpc.TaskProgress{}, err
		}
		if !has {
			return rpc.TaskProgress{}, settingsError(&control.VersionError{Kind: control.Tenant, Name: name, Expected: rpc.AnyVersion})
		}
	}
	// Every shard must refuse the tenant's creates before its jobs are removed, so that a shard that lags is an error here.
	deleting, err := ts.Settings.put(ctx, control.Setting{
		Tenant: &storagev1.TenantSettings{Name: name, Deleting: true},
	}, expected)
	if err != nil {
		return rpc.TaskProgress{}, lagIsUnavailable(err)
	}
	return ts.finishDeletion(ctx, name, deleting.Version())
}

// tenantHasJobs looks for one job of the tenant.
func (ts *Tenants) tenantHasJobs(ctx context.Context, name string) (has bool, err error) {
	for _, shard := range ts.Settings.shards {
		err := ts.Viewer.View(ctx, shard, false, func(r fsm.Reader) error {
			jobs, _ := fsm.ListJobs(r, fsm.JobFilter{Tenant: name}, nil, 1, tenantScanRows)
			has = has || len(jobs) > 0
			return nil
		})
		if has || err != nil {
			return has, err
		}
	}
	return false, nil
}

// finishDeletion removes the jobs of a tenant that is being deleted since version, and then its settings.
func (ts *Tenants) finishDeletion(ctx context.Context, name string, version uint64) (rpc.TaskProgress, error) {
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
		return progress, nil // somebody else has finished it
	}
	_, err = ts.Settings.put(ctx, control.Setting{Tenant: &storagev1.TenantSettings{Name: name, Deleted: true}}, current.Version())
	var refused *rpc.Refused
	if errors.As(err, &refused) && (refused.Refusal.Code == fsm.Aborted || refused.Refusal.Code == fsm.NotFound) {
		return progress, nil // the same, a moment ago; what stands there now may be a new tenant
	}
	return progress, lagIsUnavailable(err)
}

// Run finishes the deletions of tenants that a stop interrupted, or whose caller does not wait any more.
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
			ts.Settings.logger.Debug("deletions of tenants wait", "error", err)
			wait = settingsRetry
		}
		select {
		case <-ctx.Done():
			return nil
		case <-time.After(wait):
		}
	}
}

// lagIsUnavailable makes shards that lag the caller's to retry, where going on without them would be wrong.
func lagIsUnavailable(err error) error {
	var lag *rpc.Lagging
	if errors.As(err, &lag) {
		return &rpc.Unavailable{Reason: err.Error(), RetryAfter: settingsRetry, Ambiguous: true}
	}
	return err
}
