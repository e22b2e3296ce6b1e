package audit

import (
	"bytes"
	"context"
	"strings"

	"github.com/carillon-scheduler/carillon/fsm/keys"
	"github.com/carillon-scheduler/carillon/fsm/query"
	"github.com/carillon-scheduler/carillon/fsm/rows"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
	"github.com/carillon-scheduler/carillon/shard"
	"github.com/carillon-scheduler/carillon/shard/backend"
)

// maxScannedRows is how many rows one page reads from each shard. It exceeds the largest page, so only a filter makes a page short.
const maxScannedRows = 2000

// Reader implements backend.AuditReader.
type Reader struct{ Shards shard.Source }

// ListAudit implements backend.AuditReader. Any shard may hold any record, so it fails if one of them cannot be read.
func (r Reader) ListAudit(ctx context.Context, q backend.AuditQuery) (records []*storagev1.AuditRecord, next []byte, err error) {
	start, end := keys.AuditBefore(q.UntilMS), keys.AuditBefore(q.SinceMS)
	if bytes.Compare(q.Cursor, start) > 0 {
		start = q.Cursor
	}
	if bytes.Compare(start, end) >= 0 {
		return nil, nil, nil
	}
	read := shard.Reading(r.Shards, false, func(_ uint32, rows rows.Reader) (shard.Page[row], error) { return scan(rows, &q, start, end) })
	key := func(r row) []byte { return r.key }
	merged, err := shard.WithMap(r.Shards, func(m *shard.Map) (merged shard.Page[row], err error) {
		err = shard.Fold(ctx, m.Shards(), shard.Concurrency, read, func(page shard.Page[row]) {
			merged = shard.Merge(key, merged, page)
			merged.Items = mergeVersions(merged.Items)
			merged = merged.Cut(key, q.Limit)
		})
		return merged, err
	})
	if err != nil {
		return nil, nil, err
	}
	for _, row := range merged.Items {
		records = append(records, row.record)
	}
	return records, merged.Next, nil
}

type row struct {
	key    []byte
	record *storagev1.AuditRecord
}

// scan returns a page of one shard's matching records in [start, end).
func scan(r rows.Reader, q *backend.AuditQuery, start, end []byte) (page shard.Page[row], err error) {
	scanned := 0
	err = query.ScanAudit(r, start, end, func(key []byte, rec *storagev1.AuditRecord) bool {
		isMatch := matches(q, rec)
		if scanned++; scanned > maxScannedRows || isMatch && len(page.Items) == q.Limit {
			page.Next = bytes.Clone(key)
		} else if isMatch {
			page.Items = append(page.Items, row{bytes.Clone(key), rec})
		}
		return page.Next == nil
	})
	return page, err
}

// mergeVersions combines adjacent versions of a record that was written to several shards.
func mergeVersions(versions []row) (distinct []row) {
	for _, r := range versions {
		if n := len(distinct); n > 0 && bytes.Equal(distinct[n-1].key, r.key) {
			rows.MergeAudit(distinct[n-1].record, r.record)
		} else {
			distinct = append(distinct, r)
		}
	}
	return distinct
}

func matches(q *backend.AuditQuery, rec *storagev1.AuditRecord) bool {
	return (q.Category == 0 || q.Category == rec.Category) && matchesText(q.Actor, rec.Actor) && matchesText(q.Target, rec.Target)
}

func matchesText(filter, text string) bool {
	if prefix, ok := strings.CutSuffix(filter, "*"); ok {
		return strings.HasPrefix(text, prefix)
	}
	return filter == "" || filter == text
}
