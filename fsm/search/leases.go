package search

import (
	"bytes"

	"github.com/carillon-scheduler/carillon/fsm/bound"
	"github.com/carillon-scheduler/carillon/fsm/keys"
	"github.com/carillon-scheduler/carillon/fsm/rows"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// Leases finds several leases, which have no index by identity, with one bounded scan. The scan is made on first use.
type Leases struct {
	// Spent counts the rows that were scanned, which are at most bound.MaxFindRows.
	Spent int

	rows      rows.Reader
	keysByJob map[string][][]byte
}

// NewLeases returns a search that has read nothing yet.
func NewLeases(r rows.Reader) *Leases { return &Leases{rows: r} }

// OneShot returns the lease of a one-shot job's scheduled execution and its key, or nil.
func (l *Leases) OneShot(tenant, jobID string, j *storagev1.Job) (*storagev1.Execution, []byte) {
	if l.keysByJob == nil {
		l.scan()
	}
	for _, key := range l.keysByJob[jobID] {
		if e := rows.ExecutionAt(l.rows, key); e != nil && keys.IdentityOf(e) == keys.OneShotIdentity(tenant, jobID, j) {
			return e, key
		}
	}
	return nil, nil
}

func (l *Leases) scan() {
	l.keysByJob = map[string][][]byte{}
	rows.ScanKind(l.rows, keys.KindLeased, func(key, value []byte) bool {
		_, jobID := rows.JobOfLease(key, value)
		l.keysByJob[string(jobID)] = append(l.keysByJob[string(jobID)], bytes.Clone(key))
		l.Spent++
		return l.Spent < bound.MaxFindRows
	})
}
