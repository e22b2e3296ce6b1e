package failover

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"slices"

	"github.com/carillon-scheduler/carillon/control"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
	"github.com/carillon-scheduler/carillon/store"
)

// The standby files keep what a node needs when the home region is out of reach, and report how far the standbys are behind.
//
// A Copier follows the regions record and saves a ControlCopy of the control plane in the node's store. A StandbyTracker measures the lag
// of this node's replicas, and a StandbyReporter exchanges it with the other nodes for the API, the metrics and the alarm. In a cluster
// without regions, they only watch for the record.
//
// Package node calls the Run methods. All other methods are safe for concurrent use.

// A ControlCopy is stored as two rows of JSON, because its records seldom change and its times always do.
var (
	recordsKey = store.AppendKey(nil, 0, []byte{'R'})
	timesKey   = store.AppendKey(nil, 0, []byte{'V'})
)

// ControlCopy is the control plane at one revision, as every node of a cluster with regions keeps it. A node outside the home starts from
// it while the home is unreachable, and a failover builds the new control plane from it.
type ControlCopy struct {
	copyTimes `json:"-"`
	// Regions may be newer than the other fields. Its Revision, and that of Archive, is not saved.
	Regions control.Regions `json:"regions"`
	// Stores includes those that are gone.
	Stores []control.StoreRecord `json:"stores"`
	// Map has the slots and the desired placement.
	Map     *control.Map          `json:"map"`
	Archive control.ArchiveTarget `json:"archive"`
	// Records are what a backup holds of the control plane.
	Records []*carillonv1.ControlRecord `json:"records"`
	// Access has all access records. Unlike Records, it includes the wrapped signing key.
	Access map[string][]byte `json:"access"`
}

// copyTimes says how recent a ControlCopy and the replicas in the same store are.
type copyTimes struct {
	// TimeMS is when the copy was last known to be current, and Revision is the control plane's revision at that time.
	TimeMS   int64 `json:"time_ms"`
	Revision int64 `json:"revision"`
	// CoveredMS has the result of StandbyTracker.CoveredMS for each shard.
	CoveredMS map[uint32]int64 `json:"covered_ms,omitempty"`
}

// LoadCopy reads a store's copy. It returns nil if there is none.
func LoadCopy(source store.Source) (*ControlCopy, error) {
	records, ok, err := source.Get(recordsKey)
	if err != nil || !ok {
		return nil, err
	}
	times, _, err := source.Get(timesKey)
	if err != nil {
		return nil, err
	}
	c := &ControlCopy{}
	if err := errors.Join(json.Unmarshal(records, c), json.Unmarshal(times, &c.copyTimes)); err != nil {
		return nil, fmt.Errorf("decode the copy of the control plane: %w", err)
	}
	return c, nil
}

// saveCopy durably replaces a store's copy. It writes only the times if the rest is unchanged. Writes become durable in order, so the
// saved CoveredMS is never ahead of the replicas.
func saveCopy(engine store.Engine, c *ControlCopy) error {
	records, recordsErr := json.Marshal(c)
	times, timesErr := json.Marshal(c.copyTimes)
	stored, _, err := engine.Get(recordsKey)
	if err := errors.Join(recordsErr, timesErr, err); err != nil {
		return fmt.Errorf("save the copy of the control plane: %w", err)
	}
	b := engine.NewBatch()
	if !bytes.Equal(stored, records) {
		b.Set(recordsKey, records)
	}
	b.Set(timesKey, times)
	return commit(engine, b)
}

// DeleteCopy durably removes a store's copy, if it has one.
func DeleteCopy(engine store.Engine) error {
	b := engine.NewBatch()
	b.Delete(recordsKey)
	b.Delete(timesKey)
	return commit(engine, b)
}

func commit(engine store.Engine, b store.Batch) error {
	wait, err := engine.Commit(b, true)
	if err == nil {
		err = wait()
	}
	if err != nil {
		return fmt.Errorf("write the copy of the control plane: %w", err)
	}
	return nil
}

// MayLackHome is the method of the saved regions. It is false for a nil ControlCopy.
func (c *ControlCopy) MayLackHome(region string) bool {
	return c != nil && c.Regions.MayLackHome(region)
}

// Locate adds the node ids, localities and levels in the copy, which may be nil, to stores of which only the addresses are known.
func (c *ControlCopy) Locate(stores []control.StoreRecord) {
	if c == nil {
		return
	}
	for i := range stores {
		s := &stores[i]
		if at := slices.IndexFunc(c.Stores, func(r control.StoreRecord) bool { return r.UUID == s.UUID }); at >= 0 {
			s.NodeID, s.Locality, s.Level = c.Stores[at].NodeID, c.Stores[at].Locality, c.Stores[at].Level
		}
	}
}
