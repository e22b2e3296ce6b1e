package backend

import (
	"context"
	"errors"
	"fmt"

	"github.com/carillon-scheduler/carillon/internal/api/access"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// AccessStore keeps tokens, bindings and the mode. Its arguments have been validated. A change applies on this node when its method
// returns. Errors: *Refused, *Unavailable.
type AccessStore interface {
	SetMode(ctx context.Context, mode access.Mode) error
	// CreateToken stores t and returns it. If a token with the same name, hash and grants exists, it returns that one.
	CreateToken(ctx context.Context, t access.Token) (access.Token, error)
	// Tokens and Bindings return all current records. The caller must not change them.
	Tokens(ctx context.Context) ([]access.Token, error)
	RevokeToken(ctx context.Context, name string) error
	// PutBinding creates or replaces a binding.
	PutBinding(ctx context.Context, b access.Binding) error
	Bindings(ctx context.Context) ([]access.Binding, error)
	DeleteBinding(ctx context.Context, name string) error
}

// QueueStore keeps the settings of queues.
//
// Settings are stored in the control plane and applied to every shard before a change returns. If some shards have not applied
// it yet, the stored value is returned together with a *Lagging. expected is the version to replace: 0 creates the settings and
// fails if they exist, and AnyVersion replaces any version.
type QueueStore interface {
	PutQueue(ctx context.Context, s *storagev1.QueueSettings, expected uint64) (*storagev1.QueueSettings, error)
	Queue(ctx context.Context, name string) (*storagev1.QueueSettings, error)
	Queues(ctx context.Context) ([]*storagev1.QueueSettings, error)
	DeleteQueue(ctx context.Context, name string, expected uint64) error
}

// TenantStore keeps the settings of tenants, under the rules of QueueStore.
type TenantStore interface {
	PutTenant(ctx context.Context, s *storagev1.TenantSettings, expected uint64) (*storagev1.TenantSettings, error)
	Tenant(ctx context.Context, name string) (*storagev1.TenantSettings, error)
	Tenants(ctx context.Context) ([]*storagev1.TenantSettings, error)
	// DeleteTenant marks the tenant as being deleted, removes its jobs from every shard, and returns when that is done.
	DeleteTenant(ctx context.Context, name string, expected uint64) (TaskProgress, error)
}

// PauseStore keeps pause rules, under the rules of QueueStore. A rule is deleted by storing its tombstone.
type PauseStore interface {
	PutPauseRule(ctx context.Context, r *storagev1.PauseRule, expected uint64) (*storagev1.PauseRule, error)
	PauseRule(ctx context.Context, id string) (*storagev1.PauseRule, error)
	PauseRules(ctx context.Context) ([]*storagev1.PauseRule, error)
}

// AnyVersion is the expected version that matches any stored version.
const AnyVersion = ^uint64(0)

// Lagging is the error for a settings change that is stored but that Shards have not applied yet. They will apply it later.
type Lagging struct{ Shards []uint32 }

func (e *Lagging) Error() string {
	return fmt.Sprintf("the change is stored, but shards %v have not applied it yet", e.Shards)
}

// ErrConsumerChanged means that a stored consumer does not have the expected version.
var ErrConsumerChanged = errors.New("the consumer was changed concurrently")

// ConsumerStore stores named event consumers, without their lag and expiry. A stored cursor that is empty stands for the oldest
// event. The methods are safe for concurrent use, and fail with *Unavailable if the store cannot be reached.
type ConsumerStore interface {
	// Consumer returns a consumer, or nil if there is none with this name.
	Consumer(ctx context.Context, name string) (*carillonv1.EventConsumer, error)
	// Consumers returns all consumers, ordered by name.
	Consumers(ctx context.Context) ([]*carillonv1.EventConsumer, error)
	// PutConsumer stores c and returns its new version. It fails with ErrConsumerChanged unless c.Version is the stored version,
	// or 0 if there is none.
	PutConsumer(ctx context.Context, c *carillonv1.EventConsumer) (version uint64, err error)
	// DeleteConsumer deletes a consumer. It fails with ErrConsumerChanged unless version is the stored version.
	DeleteConsumer(ctx context.Context, name string, version uint64) error
}
