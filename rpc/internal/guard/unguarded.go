package guard

import (
	"context"
	"net/http"

	"github.com/carillon-scheduler/carillon/internal/api/access"
)

// Unguarded is the default authenticator, limiter and audit log. It lets everything pass and records nothing.
type Unguarded struct{}

func (Unguarded) Mode() access.Mode { return access.Off }

func (Unguarded) Authenticate(*http.Request) (*access.Principal, error) {
	return nil, access.ErrNoCredentials
}

func (Unguarded) SigningKey() []byte { return nil }

func (Unguarded) Address(*http.Request) string { return "" }

func (Unguarded) TakeCaller(access.Caller, int) error { return nil }

func (Unguarded) TakeTenant(string, int) error { return nil }

func (Unguarded) TakeFailure(string) error { return nil }

func (Unguarded) Observe(access.Caller, access.Incident) {}

func (Unguarded) Record(context.Context, access.Action, string) error { return nil }

func (Unguarded) Count(access.Action, string) {}

func (Unguarded) Begin(context.Context, access.Action) (func(string), error) {
	return func(string) {}, nil
}
