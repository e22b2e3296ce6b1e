package control

import (
	"cmp"
	"errors"
	"fmt"
	"iter"

	"google.golang.org/protobuf/proto"

	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// SuccessorSetting returns the value to store when s is put with an expected version. stored is the current value, if ok is
// true. Both Plane implementations call it, so the version rule is defined only here.
func SuccessorSetting(stored Setting, ok bool, s Setting, expected, floor uint64) (Setting, error) {
	var last, current uint64
	if ok {
		last = stored.Version()
		if !stored.Deleted() {
			current = last
		}
	}
	if current != expected {
		return Setting{}, &VersionError{Kind: s.Kind(), Name: s.Name(), Expected: expected, Current: current}
	}
	if current == 0 && s.Deleted() {
		return Setting{}, fmt.Errorf("put %s %q: cannot delete a setting that does not exist", s.Kind(), s.Name())
	}
	if current == 0 {
		last = max(last, floor) // the name may have had a tombstone that is gone
	}
	next := s.clone()
	SetSettingVersion(next, last+1)
	if q := next.Queue; q != nil {
		if q.ExactKeyChanges = stored.Queue.GetExactKeyChanges(); q.ExactKeyLimits != stored.Queue.GetExactKeyLimits() {
			q.ExactKeyChanges++
		}
	}
	return next, nil
}

// CheckCapacity returns how many settings may be created, beginning with s, or ErrTooMany if none may. stored has all settings of its
// kind, including tombstones.
func CheckCapacity(s Setting, stored iter.Seq[Setting]) (spare int, _ error) {
	kind, existing, otherNames := s.Kind(), 0, 0
	for other := range stored {
		if other.Name() == s.Name() {
			continue
		}
		if otherNames++; !other.Deleted() {
			existing++
		}
	}
	switch {
	case existing >= MaxSettings:
		return 0, fmt.Errorf("%w: a cluster can have at most %d %ss; delete unused ones", ErrTooMany, MaxSettings, kind)
	case otherNames >= maxSettingNames:
		return 0, fmt.Errorf("%w: a cluster remembers at most %d names of %ss; reuse that of a deleted one", ErrTooMany, maxSettingNames, kind)
	}
	return min(MaxSettings-existing, maxSettingNames-otherNames), nil
}

// ValidateSetting checks the argument of PutSetting.
func ValidateSetting(s Setting) error {
	switch {
	case s.Kind() == 0:
		return errors.New("put setting: neither a queue nor a tenant nor a pause rule")
	case s.Queue != nil && s.Tenant != nil || s.Rule != nil && s.Kind() != PauseRule:
		return errors.New("put setting: more than one of queue, tenant and pause rule")
	case s.Name() == "":
		return fmt.Errorf("put %s: name is empty", s.Kind())
	}
	return nil
}

func (s Setting) clone() Setting {
	return Setting{Queue: s.Queue.CloneVT(), Tenant: s.Tenant.CloneVT(), Rule: s.Rule.CloneVT()}
}

// SetSettingVersion changes the version in the message that s points to.
func SetSettingVersion(s Setting, v uint64) {
	switch s.Kind() {
	case Queue:
		s.Queue.Version = v
	case Tenant:
		s.Tenant.Version = v
	case PauseRule:
		s.Rule.Version = v
	}
}

// Stamp sets the setting's update time, and its creation time if that is not set yet.
func (s Setting) Stamp(nowMS int64) {
	created := cmp.Or(s.value().GetCreatedMs(), nowMS)
	switch s.Kind() {
	case Queue:
		s.Queue.CreatedMs, s.Queue.UpdatedMs = created, nowMS
	case Tenant:
		s.Tenant.CreatedMs, s.Tenant.UpdatedMs = created, nowMS
	case PauseRule:
		s.Rule.CreatedMs, s.Rule.UpdatedMs = created, nowMS
	}
}

// MarshalSetting returns the stored form of s.
func MarshalSetting(s Setting) ([]byte, error) { return s.value().MarshalVT() }

// UnmarshalSetting decodes a stored value. The name in it must be the one it is stored under.
func UnmarshalSetting(kind SettingKind, name string, value []byte) (Setting, error) {
	var s Setting
	switch kind {
	case Queue:
		s.Queue = &storagev1.QueueSettings{}
	case Tenant:
		s.Tenant = &storagev1.TenantSettings{}
	case PauseRule:
		s.Rule = &storagev1.PauseRule{}
	default:
		return Setting{}, fmt.Errorf("decode %s %q: unknown kind", kind, name)
	}
	if err := s.value().UnmarshalVT(value); err != nil {
		return Setting{}, fmt.Errorf("decode %s %q: %w", kind, name, err)
	}
	if s.Name() != name {
		return Setting{}, fmt.Errorf("decode %s %q: holds the name %q", kind, name, s.Name())
	}
	return s, nil
}

// RestoredSetting describes what RestoreSettings did about one name.
type RestoredSetting struct {
	// Stored is the control plane's value now.
	Stored Setting
	// Replaced is the version that the control plane had before, or 0 if it had none.
	Replaced uint64
}

// ReconcileSetting returns what the control plane must store, given its own value (zero if it has none) and a shard's.
//
// A shard ignores every version up to its own, so its value is the one in effect if its version is higher. If one version has
// two values, the control plane's was written after the loss, and gets a new version so that the shards accept it.
func ReconcileSetting(stored, applied Setting) (next Setting, changed bool) {
	switch {
	case applied.Version() > stored.Version():
		return applied.asStored(), true
	case applied.Version() < stored.Version():
		return stored, false
	}
	if proto.Equal(applied.asStored().value(), stored.asStored().value()) {
		return stored, false
	}
	next = stored.clone()
	SetSettingVersion(next, stored.Version()+1)
	return next, true
}

// asStored returns a copy without the mark that each shard sets in its own row when a timed pause has ended.
func (s Setting) asStored() Setting {
	s = s.clone()
	if pause := s.value().GetPause(); pause != nil {
		pause.Over = false
	}
	return s
}
