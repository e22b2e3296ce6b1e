package cluster

import (
	"bytes"
	"encoding/json"
	"fmt"

	"github.com/carillon-scheduler/carillon/control"
	"github.com/carillon-scheduler/carillon/store"
)

// storesKey is the row that holds the last known stores of the cluster, so that a restarted node can find its peers without
// the control plane.
var storesKey = store.AppendKey(nil, 0, []byte{'N'})

// knownStore is an element of that row. The row is JSON because it is small and seldom written.
type knownStore struct {
	UUID string `json:"uuid"`
	Name string `json:"name"`
	Addr string `json:"addr"`
}

// SaveStores stores the addresses of the stores if they have changed.
func SaveStores(engine store.Engine, stores []control.StoreRecord) error {
	var known []knownStore
	for _, s := range stores {
		if s.State != control.StoreGone {
			known = append(known, knownStore{s.UUID, s.Name, s.Addr})
		}
	}
	row, err := json.Marshal(known)
	if err != nil {
		return fmt.Errorf("encode stores: %w", err)
	}
	stored, _, err := engine.Get(storesKey)
	if err != nil || bytes.Equal(stored, row) {
		return err
	}
	b := engine.NewBatch()
	b.Set(storesKey, row)
	_, err = engine.Commit(b, false) // no sync: after a crash, the control plane provides the list again
	return err
}

// LoadStores returns the stores that were last saved, or nil if there are none.
func LoadStores(source store.Source) ([]control.StoreRecord, error) {
	row, ok, err := source.Get(storesKey)
	if err != nil || !ok {
		return nil, err
	}
	var known []knownStore
	if err := json.Unmarshal(row, &known); err != nil {
		return nil, fmt.Errorf("decode stores: %w", err)
	}
	var stores []control.StoreRecord
	for _, s := range known {
		stores = append(stores, control.StoreRecord{UUID: s.UUID, Name: s.Name, Addr: s.Addr, State: control.StoreUp})
	}
	return stores, nil
}
