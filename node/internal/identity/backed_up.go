package identity

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/carillon-scheduler/carillon/control"
	"github.com/carillon-scheduler/carillon/internal/api/access"
)

// IsBackedUp reports whether an access record belongs in a backup. The signing key does not, because a restored cluster must reject the
// lease tokens of the old one.
func IsBackedUp(key string) bool {
	return key == modeKey || strings.HasPrefix(key, tokenPrefix) || strings.HasPrefix(key, bindingPrefix)
}

// CheckBackedUp returns the mode in the access records of a backup, or an error if one of them is damaged or does not belong there.
func CheckBackedUp(records map[string][]byte) (access.Mode, error) {
	for key := range records {
		if !IsBackedUp(key) {
			return 0, fmt.Errorf("access record %q is of an unknown kind", key)
		}
	}
	s, err := newSnapshot(control.AccessRecords{Values: records})
	return s.mode.Mode, err
}

// Restore writes the access records of a backup to the control plane of a new cluster, which then does not choose a mode at its first
// start. That start creates the signing key.
func Restore(ctx context.Context, plane control.AccessPlane, file ModeFile, records map[string][]byte) error {
	const recordsPerChange = 16 // of large bindings, within etcd's limit on the size of a request
	if _, err := CheckBackedUp(records); err != nil {
		return err
	}
	revision, err := plane.AccessRevision(ctx)
	if err != nil {
		return err
	}
	for keys := range slices.Chunk(append(slices.Collect(maps.Keys(records)), control.FoundersKey), recordsPerChange) {
		change := control.AccessChange{Revision: revision, Values: values{}}
		for _, key := range keys {
			change.Values[key] = records[key] // nil for the founders, which deletes them
		}
		if revision, err = plane.ChangeAccess(ctx, change); err != nil {
			return err
		}
	}
	if records[modeKey] == nil {
		return nil
	}
	return file.SaveAuthMode(records[modeKey])
}
