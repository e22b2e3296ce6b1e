package etcdplane

import (
	"context"
	"fmt"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/carillon-scheduler/carillon/control"
)

// ReissueSetting raises a setting's version above floor, unless it has changed, and reports whether it did. Errors: ErrUnavailable.
func (p *Etcd) ReissueSetting(ctx context.Context, s control.Setting, floor uint64) (bool, error) {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	stored, revision, _, err := p.readSetting(ctx, s.Kind(), s.Name())
	if err != nil || revision == 0 || stored.Version() != s.Version() || stored.Version() > floor {
		return false, err
	}
	control.SetSettingVersion(stored, floor+1)
	if stored.Tenant.GetDeleting() {
		stored.Tenant.Deleting = false // the deletion may have ended long ago, and repeating it would remove newer jobs
	}
	value, err := control.MarshalSetting(stored)
	if err != nil {
		return false, fmt.Errorf("encode %s %q: %w", s.Kind(), s.Name(), err)
	}
	written, err := p.commitRestore(ctx, []settingChange{
		{key: settingPrefix(s.Kind()) + s.Name(), value: string(value), revision: revision},
	})
	return written > 0, err
}

// RemoveTombstone removes a deleted setting, unless it has changed. The caller must have passed its version to RaiseSettingsFloor.
// Errors: ErrUnavailable.
func (p *Etcd) RemoveTombstone(ctx context.Context, s control.Setting) error {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	stored, revision, _, err := p.readSetting(ctx, s.Kind(), s.Name())
	if err != nil || !stored.Deleted() || stored.Version() != s.Version() {
		return err
	}
	key := settingPrefix(s.Kind()) + s.Name()
	_, err = p.client().Txn(ctx).If(clientv3.Compare(clientv3.ModRevision(key), "=", revision)).Then(clientv3.OpDelete(key)).Commit()
	if err != nil {
		return control.Unavailable(err)
	}
	return nil
}
