package cluster

import (
	"bytes"
	"encoding/json"
	"fmt"

	"github.com/carillon-scheduler/carillon/node/control"
	"github.com/carillon-scheduler/carillon/store"
)

// The stores of the cluster as last heard of, so that a restart finds the other nodes without the control plane.
var storesKey = store.AppendKey(nil, 0, []byte{'N'})

// knownStore is a store in that row, which is JSON: it is small and seldom written.
type knownStore struct {
	UUID string `json:"uuid"`
	Name string `json:"name"`
	Addr string `json:"addr"`
}

// saveStores keeps the addresses of the stores, if they have changed.
func saveStores(engine store.Engine, stores []control.StoreRecord) error {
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
	standing, _, err := engine.Get(storesKey)
	if err != nil || bytes.Equal(standing, row) {
		return err
	}
	b := engine.NewBatch()
	b.Set(storesKey, row)
	_, err = engine.Commit(b, false) // what a crash loses is told again
	return err
}

// LoadStores returns the stores as last heard of.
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
