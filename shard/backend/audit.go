package backend

import (
	"context"

	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// AuditReader reads the audit log.
type AuditReader interface {
	// ListAudit returns one page of matching records, newest first, and the cursor of the next page, which is nil after the last.
	// A page may be short or empty although more follow. It returns an error rather than omit records that it cannot read.
	ListAudit(ctx context.Context, q AuditQuery) (records []*storagev1.AuditRecord, next []byte, err error)
}

// AuditQuery selects one page of audit records.
type AuditQuery struct {
	// SinceMS is inclusive and UntilMS is exclusive. Both are always set.
	SinceMS, UntilMS int64
	// Actor and Target match everything if they are empty, and a prefix if they end with "*".
	Actor, Target string
	// Category is a value of carillon.v1.AuditCategory, or 0 for all.
	Category int32
	// Limit is the maximum number of records, at least 1.
	Limit int
	// Cursor is empty for the first page.
	Cursor []byte
}
