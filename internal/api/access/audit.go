package access

import (
	"context"
)

// Category groups the actions in the audit log. Its values are those of carillon.v1.AuditCategory.
type Category int32

// The categories are described in audit_service.proto.
const (
	CategoryChange Category = iota + 1
	CategoryAccess
	CategoryPurge
	CategoryExport
	CategoryPayloadRead
	CategoryRecovery
	CategoryDenial
)

// OutcomeOK is the outcome of an action that succeeded. Other outcomes are API error codes, such as "not_found".
const OutcomeOK = "ok"

// Action is an entry for the audit log. It never contains a payload, a result, a header, error text or a credential.
type Action struct {
	Caller   Caller
	Category Category
	// Name is the name of the API call, such as "PurgeDeadLetters", or of an offline operation.
	Name string
	// Target is the object of the action, such as "job/acme/report", "queue/mail" or "token/ci".
	Target string
	// Detail summarizes the request, such as the fields that an update changes.
	Detail    string
	RequestID string
}

// AuditLog records actions durably on a majority of nodes. It is safe for concurrent use. It truncates text that is too long.
type AuditLog interface {
	// Begin records the intent to act, and returns once that is durable. If there is no error, the caller must call finish
	// exactly once with the outcome. finish waits briefly for the outcome to be stored, even if ctx has ended, and then keeps
	// trying in the background.
	Begin(ctx context.Context, a Action) (finish func(outcome string), err error)
	// Record records an action together with its outcome, and returns once that is durable.
	Record(ctx context.Context, a Action, outcome string) error
	// Count records a denial without waiting. Denials are aggregated, so that a flood of them adds a bounded number of records.
	Count(a Action, outcome string)
}
