// Package consumers stores the named event consumers in the control plane, and monitors their lag. Package rpc validates and
// authorizes the changes. Store and Monitor are safe for concurrent use.
package consumers

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"strings"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/carillon-scheduler/carillon/control"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
	"github.com/carillon-scheduler/carillon/shard"
	"github.com/carillon-scheduler/carillon/shard/backend"
)

// record is the stored form of a consumer, as JSON. Its name is in the key, and its version is the record's revision. Backups
// contain these records, so the format is stable.
type record struct {
	Owner  string                 `json:"owner"`
	Tenant string                 `json:"tenant,omitempty"`
	Queue  string                 `json:"queue,omitempty"`
	JobID  string                 `json:"job_id,omitempty"`
	Types  []carillonv1.EventType `json:"types,omitempty"`
	// Cursor is empty for a consumer that starts at the oldest event.
	Cursor      string `json:"cursor,omitempty"`
	CreatedMS   int64  `json:"created_ms"`
	CommittedMS int64  `json:"committed_ms"`
	// Grants are dropped when a node of an earlier release writes the record.
	Grants []grant `json:"grants,omitempty"`
}

// grant is the stored form of one of a consumer's required grants.
type grant struct {
	Role    carillonv1.Role `json:"role"`
	Tenants []string        `json:"tenants"`
	Queues  []string        `json:"queues"`
}

// Check reports whether value is a stored consumer.
func Check(value []byte) error { return json.Unmarshal(value, &record{}) }

// Restore returns a consumer from a backup with its checkpoint carried to the new cluster; see eventlog.Carry and eventlog.Continue.
func Restore(value []byte, carry func(checkpoint string) (carried string, hasGap bool)) (restored []byte, hasGap bool, err error) {
	var r record
	if err := json.Unmarshal(value, &r); err != nil {
		return nil, false, err
	}
	r.Cursor, hasGap = carry(r.Cursor)
	restored, err = json.Marshal(r)
	return restored, hasGap, err
}

func encode(c *carillonv1.EventConsumer) ([]byte, error) {
	var grants []grant
	for _, g := range c.RequiredGrants {
		grants = append(grants, grant{g.Role, g.Tenants, g.Queues})
	}
	return json.Marshal(record{
		Owner: c.Owner, Tenant: c.Filter.GetTenant(), Queue: c.Filter.GetQueue(), JobID: c.Filter.GetJobId(), Types: c.Filter.GetTypes(),
		Cursor: c.Cursor, CreatedMS: c.CreateTime.AsTime().UnixMilli(), CommittedMS: c.CommitTime.AsTime().UnixMilli(), Grants: grants,
	})
}

func decode(stored control.Record) (*carillonv1.EventConsumer, error) {
	var r record
	if err := json.Unmarshal(stored.Value, &r); err != nil {
		return nil, fmt.Errorf("decode %s: %w", stored.Key, err)
	}
	var grants []*carillonv1.Grant
	for _, g := range r.Grants {
		grants = append(grants, &carillonv1.Grant{Role: g.Role, Tenants: g.Tenants, Queues: g.Queues})
	}
	return &carillonv1.EventConsumer{
		Name: strings.TrimPrefix(stored.Key, control.ConsumerRecords), Version: uint64(stored.Revision), Owner: r.Owner, Cursor: r.Cursor,
		Filter:     &carillonv1.EventFilter{Tenant: r.Tenant, Queue: r.Queue, JobId: r.JobID, Types: r.Types},
		CreateTime: timestamppb.New(time.UnixMilli(r.CreatedMS)), CommitTime: timestamppb.New(time.UnixMilli(r.CommittedMS)), RequiredGrants: grants,
	}, nil
}

// Store implements backend.ConsumerStore.
type Store struct{ Records control.RecordPlane }

// Consumer returns a consumer, or nil if there is none with this name.
func (s Store) Consumer(ctx context.Context, name string) (*carillonv1.EventConsumer, error) {
	stored, err := s.Records.GetRecord(ctx, control.ConsumerRecords+name)
	if err != nil || stored.Revision == 0 {
		return nil, apiError(err, false)
	}
	return decode(stored)
}

// Consumers returns all consumers, ordered by name.
func (s Store) Consumers(ctx context.Context) ([]*carillonv1.EventConsumer, error) {
	stored, err := s.Records.ListRecords(ctx, control.ConsumerRecords)
	if err != nil {
		return nil, apiError(err, false)
	}
	all := make([]*carillonv1.EventConsumer, len(stored))
	for i := range stored {
		if all[i], err = decode(stored[i]); err != nil {
			return nil, err
		}
	}
	return all, nil
}

// PutConsumer stores c if its version is still the stored one, and returns the new version.
func (s Store) PutConsumer(ctx context.Context, c *carillonv1.EventConsumer) (uint64, error) {
	value, err := encode(c)
	if err != nil {
		return 0, err
	}
	revision, err := s.Records.PutRecord(ctx, control.Record{Key: control.ConsumerRecords + c.Name, Value: value, Revision: int64(c.Version)})
	return uint64(revision), apiError(err, true)
}

// DeleteConsumer deletes a consumer if version is still the stored one.
func (s Store) DeleteConsumer(ctx context.Context, name string, version uint64) error {
	_, err := s.Records.PutRecord(ctx, control.Record{Key: control.ConsumerRecords + name, Revision: int64(version)})
	return apiError(err, true)
}

// apiError converts an error of the control plane to one of backend.ConsumerStore.
func apiError(err error, isWrite bool) error {
	switch {
	case errors.Is(err, control.ErrRecordChanged):
		return backend.ErrConsumerChanged
	case errors.Is(err, control.ErrUnavailable):
		return &shard.Unavailable{Reason: err.Error(), RetryAfter: time.Second, Ambiguous: isWrite}
	}
	return err
}
