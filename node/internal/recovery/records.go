package recovery

import (
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/carillon-scheduler/carillon/control"
	"github.com/carillon-scheduler/carillon/fsm/keys"
	"github.com/carillon-scheduler/carillon/internal/api/access"
	"github.com/carillon-scheduler/carillon/node/internal/consumers"
	"github.com/carillon-scheduler/carillon/node/internal/identity"
	"github.com/carillon-scheduler/carillon/node/split"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// Reader is the part of the control plane that a backup reads.
type Reader interface {
	control.RecordReader
	ListSettings(ctx context.Context, kind control.SettingKind) ([]control.Setting, error)
	ReadAccess(ctx context.Context) (control.AccessRecords, error)
	ListRecords(ctx context.Context, prefix string) ([]control.Record, error)
	GetAutoSplit(ctx context.Context) (control.AutoSplitRecord, error)
}

// BackedUpKinds returns the kinds that a backup holds, in ascending order.
func BackedUpKinds() (all []carillonv1.ControlRecordKind) {
	for _, k := range kinds {
		if k.leftOut == "" {
			all = append(all, k.wire)
		}
	}
	slices.Sort(all)
	return slices.Compact(all)
}

// ReadRecords returns the records of one of BackedUpKinds, ordered by name.
func ReadRecords(ctx context.Context, p Reader, wire carillonv1.ControlRecordKind) (records []*carillonv1.ControlRecord, _ error) {
	for _, k := range kinds {
		if k.wire != wire {
			continue
		}
		values, err := k.read(ctx, p)
		if err != nil {
			return nil, err
		}
		for name, value := range values {
			records = append(records, &carillonv1.ControlRecord{Kind: wire, Name: name, Value: value})
		}
	}
	slices.SortFunc(records, func(a, b *carillonv1.ControlRecord) int { return strings.Compare(a.Name, b.Name) })
	return records, nil
}

// Records are the decoded control records of a backup, or of a standby's copy.
type Records struct {
	// Settings are by the key of their row in a shard. The others are by name.
	Settings, Access, Consumers map[string][]byte
	Mode                        access.Mode
	// AutoSplit is zero if there is no such record.
	AutoSplit control.AutoSplitRecord
	Cluster   ClusterSettings
	// decoded has the same values as Settings.
	decoded map[control.SettingKind][]control.Setting
}

// DecodeRecords returns an error if a record is damaged or of an unknown kind.
func DecodeRecords(records []*carillonv1.ControlRecord) (_ *Records, err error) {
	c := &Records{
		Settings: map[string][]byte{}, Access: map[string][]byte{}, Consumers: map[string][]byte{},
		decoded: map[control.SettingKind][]control.Setting{},
	}
	for _, r := range records {
		if err := c.add(r); err != nil {
			return nil, fmt.Errorf("control record %q: %w", r.Name, err)
		}
	}
	c.Mode, err = identity.CheckBackedUp(c.Access)
	return c, err
}

func (c *Records) add(r *carillonv1.ControlRecord) error {
	for _, k := range kinds {
		if k.leftOut == "" && k.wire == r.Kind && (k.name == "" || k.name == r.Name) {
			return k.decode(c, r.Name, r.Value)
		}
	}
	return fmt.Errorf("its kind %d is unknown, or has no such setting; use the release that made the backup, or a newer one", r.Kind)
}

// settingKind describes the queues, the tenants or the pause rules.
func settingKind(key string, wire carillonv1.ControlRecordKind, of control.SettingKind) kind {
	return kind{
		keys: []string{key}, wire: wire,
		read:   func(ctx context.Context, p Reader) (map[string][]byte, error) { return readSettings(ctx, p, of) },
		decode: func(c *Records, name string, value []byte) error { return c.addSetting(of, name, value) },
		write: func(r *restoration, ctx context.Context) error {
			_, err := r.plane.RestoreSettings(ctx, r.Records.decoded[of])
			return err
		},
	}
}

func readSettings(ctx context.Context, p Reader, of control.SettingKind) (map[string][]byte, error) {
	settings, err := p.ListSettings(ctx, of)
	values := map[string][]byte{}
	for i := 0; err == nil && i < len(settings); i++ {
		switch s := settings[i]; of {
		case control.Queue:
			values[s.Name()], err = s.Queue.MarshalVT()
		case control.Tenant:
			values[s.Name()], err = s.Tenant.MarshalVT()
		case control.PauseRule:
			values[s.Name()], err = s.Rule.MarshalVT()
		}
	}
	return values, err
}

func (c *Records) addSetting(of control.SettingKind, name string, value []byte) (err error) {
	var s control.Setting
	var key []byte
	switch of {
	case control.Queue:
		s.Queue, key = &storagev1.QueueSettings{}, keys.Queue(name)
		err = s.Queue.UnmarshalVT(value)
	case control.Tenant:
		s.Tenant, key = &storagev1.TenantSettings{}, keys.Tenant(name)
		err = s.Tenant.UnmarshalVT(value)
	case control.PauseRule:
		s.Rule, key = &storagev1.PauseRule{}, keys.PauseRule(name)
		err = s.Rule.UnmarshalVT(value)
	}
	c.Settings[string(key)], c.decoded[of] = value, append(c.decoded[of], s)
	return err
}

func readAccess(ctx context.Context, p Reader) (map[string][]byte, error) {
	records, err := p.ReadAccess(ctx)
	values := maps.Clone(records.Values)
	maps.DeleteFunc(values, func(key string, _ []byte) bool { return !identity.IsBackedUp(key) })
	return values, err
}

// addAccess leaves the check to DecodeRecords, which has all access records.
func (c *Records) addAccess(name string, value []byte) error {
	c.Access[name] = value
	return nil
}

func readConsumers(ctx context.Context, p Reader) (map[string][]byte, error) {
	records, err := p.ListRecords(ctx, control.ConsumerRecords)
	values := map[string][]byte{}
	for _, r := range records {
		values[strings.TrimPrefix(r.Key, control.ConsumerRecords)] = r.Value
	}
	return values, err
}

func (c *Records) addConsumer(name string, value []byte) error {
	c.Consumers[name] = value
	return consumers.Check(value)
}

func readAutoSplit(ctx context.Context, p Reader) (map[string][]byte, error) {
	r, err := p.GetAutoSplit(ctx)
	if err != nil || r.Revision == 0 {
		return nil, err
	}
	value, err := json.Marshal(r.AutoSplitSettings)
	return map[string][]byte{"auto-split": value}, err
}

func (c *Records) addAutoSplit(_ string, value []byte) (err error) {
	c.AutoSplit, err = split.DecodeSettings(value)
	return err
}
