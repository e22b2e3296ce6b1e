package recovery

import (
	"fmt"

	"github.com/carillon-scheduler/carillon/fsm"
	"github.com/carillon-scheduler/carillon/internal/access"
	"github.com/carillon-scheduler/carillon/internal/split"
	"github.com/carillon-scheduler/carillon/node/control"
	"github.com/carillon-scheduler/carillon/node/internal/consumers"
	"github.com/carillon-scheduler/carillon/node/internal/identity"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// Records are the decoded control records of a backup, or of a standby's copy.
type Records struct {
	// Settings are by the key of their row in a shard. The others are by name.
	Settings, Access, Consumers map[string][]byte
	Mode                        access.Mode
	// AutoSplit is zero if there is no such record.
	AutoSplit control.AutoSplitRecord
	// decoded has the same values as Settings.
	decoded []control.Setting
}

// DecodeRecords returns an error if a record is damaged or of an unknown kind.
func DecodeRecords(records []*carillonv1.ControlRecord) (_ *Records, err error) {
	c := &Records{Settings: map[string][]byte{}, Access: map[string][]byte{}, Consumers: map[string][]byte{}}
	for _, r := range records {
		if err := c.add(r); err != nil {
			return nil, err
		}
	}
	c.Mode, err = identity.CheckBackedUp(c.Access)
	return c, err
}

func (c *Records) add(r *carillonv1.ControlRecord) (err error) {
	switch r.Kind {
	case carillonv1.ControlRecordKind_CONTROL_RECORD_KIND_QUEUE:
		queue := &storagev1.QueueSettings{}
		err = queue.UnmarshalVT(r.Value)
		c.addSetting(fsm.QueueKey(r.Name), r.Value, control.Setting{Queue: queue})
	case carillonv1.ControlRecordKind_CONTROL_RECORD_KIND_TENANT:
		tenant := &storagev1.TenantSettings{}
		err = tenant.UnmarshalVT(r.Value)
		c.addSetting(fsm.TenantKey(r.Name), r.Value, control.Setting{Tenant: tenant})
	case carillonv1.ControlRecordKind_CONTROL_RECORD_KIND_PAUSE_RULE:
		rule := &storagev1.PauseRule{}
		err = rule.UnmarshalVT(r.Value)
		c.addSetting(fsm.PauseRuleKey(r.Name), r.Value, control.Setting{Rule: rule})
	case carillonv1.ControlRecordKind_CONTROL_RECORD_KIND_ACCESS:
		c.Access[r.Name] = r.Value
	case carillonv1.ControlRecordKind_CONTROL_RECORD_KIND_EVENT_CONSUMER:
		c.Consumers[r.Name], err = r.Value, consumers.Check(r.Value)
	case carillonv1.ControlRecordKind_CONTROL_RECORD_KIND_AUTO_SPLIT:
		c.AutoSplit, err = split.DecodeSettings(r.Value)
	default:
		err = fmt.Errorf("its kind %d is unknown; use the release that made the backup, or a newer one", r.Kind)
	}
	if err != nil {
		return fmt.Errorf("control record %q: %w", r.Name, err)
	}
	return nil
}

func (c *Records) addSetting(key, value []byte, decoded control.Setting) {
	c.Settings[string(key)], c.decoded = value, append(c.decoded, decoded)
}
