package etcdplane

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"

	"go.etcd.io/etcd/api/v3/mvccpb"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/carillon-scheduler/carillon/control"
)

func (p *Etcd) PutSetting(ctx context.Context, s control.Setting, expected uint64) (control.Setting, error) {
	if err := control.ValidateSetting(s); err != nil {
		return control.Setting{}, err
	}
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	next, err := p.putSetting(ctx, s, expected)
	if err != nil {
		return control.Setting{}, fmt.Errorf("put %s %q: %w", s.Kind(), s.Name(), err)
	}
	return next, nil
}

func (p *Etcd) putSetting(ctx context.Context, s control.Setting, expected uint64) (control.Setting, error) {
	key := settingPrefix(s.Kind()) + s.Name()
	for range control.CASAttempts {
		stored, revision, current, err := p.readSetting(ctx, s.Kind(), s.Name())
		if err != nil {
			return control.Setting{}, err
		}
		floor, floorRevision, err := control.ReadSettingsFloor(ctx, p)
		if err != nil {
			return control.Setting{}, err
		}
		next, err := control.SuccessorSetting(stored, revision != 0, s, expected, floor)
		if err != nil {
			return control.Setting{}, err
		}
		if expected == 0 {
			if err := p.checkCapacity(ctx, s, current); err != nil {
				return control.Setting{}, err
			}
		}
		value, err := control.MarshalSetting(next)
		if err != nil {
			return control.Setting{}, fmt.Errorf("encode: %w", err)
		}
		response, err := p.client().Txn(ctx).
			If(clientv3.Compare(clientv3.ModRevision(key), "=", revision),
				clientv3.Compare(clientv3.ModRevision(keyRecords+control.SettingsFloorRecord), "=", floorRevision)).
			Then(clientv3.OpPut(key, string(value))).Commit()
		if err != nil {
			return control.Setting{}, control.Unavailable(err)
		}
		if response.Succeeded {
			return next, nil
		}
	}
	return control.Setting{}, control.Unavailable(control.ErrContention)
}

// readSetting returns a setting, its etcd revision, which is 0 if it does not exist, and etcd's current revision.
func (p *Etcd) readSetting(
	ctx context.Context, kind control.SettingKind, name string,
) (s control.Setting, revision, current int64, _ error) {
	response, err := p.client().Get(ctx, settingPrefix(kind)+name)
	if err != nil {
		return control.Setting{}, 0, 0, control.Unavailable(err)
	}
	if len(response.Kvs) > 0 {
		s, err = control.UnmarshalSetting(kind, name, response.Kvs[0].Value)
	}
	return s, modRevision(response.Kvs), response.Header.Revision, err
}

// spareCapacity remembers, by kind, the range of etcd revisions in which a setting can be created without a count of the others.
type spareCapacity struct {
	mu     sync.Mutex
	byKind map[control.SettingKind]revisionRange
}

type revisionRange struct{ from, before int64 }

func (c *spareCapacity) has(kind control.SettingKind, revision int64) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	r := c.byKind[kind]
	return r.from <= revision && revision < r.before
}

// set records how many settings could be created at a revision. No later revision adds more than settingsPerTxn.
func (c *spareCapacity) set(kind control.SettingKind, revision int64, spare int) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.byKind == nil {
		c.byKind = map[control.SettingKind]revisionRange{}
	}
	c.byKind[kind] = revisionRange{revision, revision + int64(spare/settingsPerTxn)}
}

// checkCapacity enforces MaxSettings at etcd's current revision. It is not in the same transaction as the write, so concurrent creations
// can each exceed the limit by one.
func (p *Etcd) checkCapacity(ctx context.Context, s control.Setting, revision int64) error {
	if p.spare.has(s.Kind(), revision) {
		return nil
	}
	response, err := p.client().Get(ctx, settingPrefix(s.Kind()), clientv3.WithPrefix(), clientv3.WithCountOnly())
	if err != nil {
		return control.Unavailable(err)
	}
	spare := control.MaxSettings - int(response.Count)
	if spare <= 0 {
		stored, err := p.ListSettings(ctx, s.Kind()) // only its value marks a tombstone
		if err != nil {
			return err
		}
		if spare, err = control.CheckCapacity(s, slices.Values(stored)); err != nil {
			return err
		}
	}
	p.spare.set(s.Kind(), response.Header.Revision, spare)
	return nil
}

func (p *Etcd) GetSetting(ctx context.Context, kind control.SettingKind, name string) (control.Setting, bool, error) {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	s, revision, _, err := p.readSetting(ctx, kind, name)
	if err != nil {
		return control.Setting{}, false, fmt.Errorf("get %s %q: %w", kind, name, err)
	}
	return s, revision != 0, nil
}

func (p *Etcd) ListSettings(ctx context.Context, kind control.SettingKind) ([]control.Setting, error) {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	prefix := settingPrefix(kind)
	response, err := p.client().Get(ctx, prefix, clientv3.WithPrefix())
	if err != nil {
		return nil, fmt.Errorf("list settings of kind %s: %w", kind, control.Unavailable(err))
	}
	list := make([]control.Setting, 0, len(response.Kvs))
	for _, kv := range response.Kvs {
		s, err := control.UnmarshalSetting(kind, strings.TrimPrefix(string(kv.Key), prefix), kv.Value)
		if err != nil {
			return nil, fmt.Errorf("list settings of kind %s: %w", kind, err)
		}
		list = append(list, s)
	}
	return list, nil
}

func (p *Etcd) WatchSettings(ctx context.Context, fn func(control.Setting)) error {
	notify := func(kv *mvccpb.KeyValue) error {
		kind, name := settingOfKey(string(kv.Key))
		s, err := control.UnmarshalSetting(kind, name, kv.Value)
		if err == nil {
			fn(s)
		}
		return err
	}
	return p.follow(ctx, keySettings, notify, func(string) error { return nil }) // the removal of a tombstone changes nothing
}
