package control

import (
	"context"
	"errors"
	"fmt"
	"strconv"

	clientv3 "go.etcd.io/etcd/client/v3"
)

// RaiseSettingsFloor makes every setting that is created later start at a version above floor. Errors: ErrUnavailable.
func RaiseSettingsFloor(ctx context.Context, p RecordPlane, floor uint64) error {
	for range casAttempts {
		stored, revision, err := readSettingsFloor(ctx, p)
		if err != nil || stored >= floor {
			return err
		}
		_, err = p.PutRecord(ctx, Record{Key: settingsFloorRecord, Value: strconv.AppendUint(nil, floor, 10), Revision: revision})
		if !errors.Is(err, ErrRecordChanged) {
			return err
		}
	}
	return unavailable(errContention)
}

func readSettingsFloor(ctx context.Context, p RecordReader) (floor uint64, revision int64, _ error) {
	r, err := p.GetRecord(ctx, settingsFloorRecord)
	if err != nil {
		return 0, 0, err
	}
	floor, err = decodeSettingsFloor(r)
	return floor, r.Revision, err
}

func decodeSettingsFloor(r Record) (uint64, error) {
	if r.Revision == 0 {
		return 0, nil
	}
	floor, err := strconv.ParseUint(string(r.Value), 10, 64)
	if err != nil {
		return 0, fmt.Errorf("decode the record %q: %w", r.Key, err)
	}
	return floor, nil
}

// ReissueSetting raises a setting's version above floor, unless it has changed, and reports whether it did. Errors: ErrUnavailable.
func (p *Etcd) ReissueSetting(ctx context.Context, s Setting, floor uint64) (bool, error) {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	stored, revision, err := p.readSetting(ctx, s.Kind(), s.Name())
	if err != nil || revision == 0 || stored.Version() != s.Version() || stored.Version() > floor {
		return false, err
	}
	stored.setVersion(floor + 1)
	if stored.Tenant.GetDeleting() {
		stored.Tenant.Deleting = false // the deletion may have ended long ago, and repeating it would remove newer jobs
	}
	value, err := stored.marshal()
	if err != nil {
		return false, fmt.Errorf("encode %s %q: %w", s.Kind(), s.Name(), err)
	}
	written, err := p.commitRestore(ctx, []settingChange{{key: settingPrefix(s.Kind()) + s.Name(), value: string(value), revision: revision}})
	return written > 0, err
}

// RemoveTombstone removes a deleted setting, unless it has changed. The caller must have passed its version to RaiseSettingsFloor.
// Errors: ErrUnavailable.
func (p *Etcd) RemoveTombstone(ctx context.Context, s Setting) error {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	stored, revision, err := p.readSetting(ctx, s.Kind(), s.Name())
	if err != nil || !stored.Deleted() || stored.Version() != s.Version() {
		return err
	}
	key := settingPrefix(s.Kind()) + s.Name()
	_, err = p.client().Txn(ctx).If(clientv3.Compare(clientv3.ModRevision(key), "=", revision)).Then(clientv3.OpDelete(key)).Commit()
	if err != nil {
		return unavailable(err)
	}
	return nil
}

// RemoveTombstone is like [Etcd.RemoveTombstone].
func (p *MemoryPlane) RemoveTombstone(ctx context.Context, s Setting) error {
	p.m.mu.Lock()
	defer p.m.mu.Unlock()
	if err := p.enterLocked(ctx); err != nil {
		return err
	}
	if stored := p.m.settings[s.Kind()][s.Name()]; stored.Deleted() && stored.Version() == s.Version() {
		delete(p.m.settings[s.Kind()], s.Name())
	}
	return p.m.changedLocked()
}
