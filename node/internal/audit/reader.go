package audit

import (
	"bytes"
	"context"
	"slices"
	"strings"

	"github.com/carillon-scheduler/carillon/fsm"
	"github.com/carillon-scheduler/carillon/internal/backend"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// maxScannedRows is how many rows one page reads from each shard. It exceeds the largest page, so only a filter makes a page short.
const maxScannedRows = 2000

// Reader implements backend.AuditReader.
type Reader struct{ Shards Shards }

// ListAudit implements backend.AuditReader. Any shard may hold any record, so it fails if one of them cannot be read.
func (r Reader) ListAudit(ctx context.Context, q backend.AuditQuery) (records []*storagev1.AuditRecord, next []byte, err error) {
	p := &page{query: q, start: fsm.AuditKeysBefore(q.UntilMS), end: fsm.AuditKeysBefore(q.SinceMS)}
	if bytes.Compare(q.Cursor, p.start) > 0 {
		p.start = q.Cursor
	}
	if bytes.Compare(p.start, p.end) >= 0 {
		return nil, nil, nil
	}
	for _, shard := range r.Shards.Shards() {
		if err := r.Shards.View(ctx, shard, false, p.scan); err != nil {
			return nil, nil, err
		}
	}
	for _, row := range p.rows {
		records = append(records, row.record)
	}
	if p.more {
		next = p.end
	}
	return records, next, nil
}

// page collects one page from all shards in turn. It always holds every matching record in [start, end) of the shards scanned so
// far. When the page overflows or a shard's scan reaches its limit, end moves towards start, and the next page begins there.
type page struct {
	query      backend.AuditQuery
	start, end []byte
	// more is set once end has moved.
	more bool
	// rows is sorted by key.
	rows []row
}

type row struct {
	key    []byte
	record *storagev1.AuditRecord
}

func (p *page) scan(r fsm.Reader) error {
	scanned := 0
	return fsm.ScanAudit(r, p.start, p.end, func(key []byte, rec *storagev1.AuditRecord) bool {
		if bytes.Compare(key, p.end) >= 0 {
			return false
		}
		if scanned++; scanned > maxScannedRows {
			p.endAt(bytes.Clone(key))
			return false
		}
		if matches(&p.query, rec) {
			p.add(key, rec)
		}
		return true
	})
}

func (p *page) add(key []byte, rec *storagev1.AuditRecord) {
	i, found := p.search(key)
	if found {
		fsm.MergeAudit(p.rows[i].record, rec)
		return
	}
	if p.rows = slices.Insert(p.rows, i, row{bytes.Clone(key), rec}); len(p.rows) > p.query.Limit {
		p.endAt(p.rows[p.query.Limit].key)
	}
}

// endAt leaves key and all later keys to the next page.
func (p *page) endAt(key []byte) {
	i, _ := p.search(key)
	p.rows, p.end, p.more = p.rows[:i], key, true
}

func (p *page) search(key []byte) (i int, found bool) {
	return slices.BinarySearchFunc(p.rows, key, func(r row, key []byte) int { return bytes.Compare(r.key, key) })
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
