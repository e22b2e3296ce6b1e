package splitter

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"

	"github.com/carillon-scheduler/carillon/control"
	"github.com/carillon-scheduler/carillon/node/split"
	"github.com/carillon-scheduler/carillon/store"
)

var settingsKey = store.AppendKey(nil, 0, []byte{'S'})

// AutoStore reads the record of automatic splits. It keeps a copy of the settings on this node, and returns that to a control plane
// that has been rebuilt, so that the cluster does not stop growing unnoticed. All exported fields are required.
type AutoStore struct {
	Plane  control.SplitPlane
	Engine store.Engine

	// last is the newest record that has been read. mu orders its changes and those of the copy.
	last atomic.Pointer[control.AutoSplitRecord]
	mu   sync.Mutex
}

func (s *AutoStore) read(ctx context.Context) (control.AutoSplitRecord, error) {
	r, err := s.Plane.GetAutoSplit(ctx)
	if err == nil && r.Revision == 0 {
		r, err = s.restore(ctx, r)
	}
	if err != nil {
		return r, err
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if last := s.last.Load(); last == nil || last.Revision < r.Revision {
		if err := s.save(r); err != nil {
			return r, fmt.Errorf("save the settings of automatic splits: %w", err)
		}
		s.last.Store(&r)
	}
	return r, nil
}

// restore writes the copy to the control plane and returns the new record. Without a copy, it returns absent.
func (s *AutoStore) restore(ctx context.Context, absent control.AutoSplitRecord) (control.AutoSplitRecord, error) {
	saved, ok, err := s.Engine.Get(settingsKey)
	if err != nil || !ok {
		return absent, err
	}
	r, err := split.DecodeSettings(saved)
	if err == nil {
		err = s.Plane.PutAutoSplit(ctx, r)
	}
	if err != nil && !errors.Is(err, control.ErrRecordChanged) {
		return absent, err
	}
	return s.Plane.GetAutoSplit(ctx)
}

// save updates the copy. It needs no sync, because the next start saves it again.
func (s *AutoStore) save(r control.AutoSplitRecord) error {
	encoded, err := json.Marshal(r.AutoSplitSettings)
	if err != nil || r.Revision == 0 {
		return err
	}
	if saved, _, err := s.Engine.Get(settingsKey); err != nil || bytes.Equal(saved, encoded) {
		return err
	}
	b := s.Engine.NewBatch()
	b.Set(settingsKey, encoded)
	_, err = s.Engine.Commit(b, false)
	return err
}
