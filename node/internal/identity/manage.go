package identity

import (
	"context"
	"errors"
	"fmt"
	"reflect"
	"time"

	"github.com/carillon-scheduler/carillon/control"
	"github.com/carillon-scheduler/carillon/fsm/result"
	"github.com/carillon-scheduler/carillon/internal/api/access"
	"github.com/carillon-scheduler/carillon/shard"
	"github.com/carillon-scheduler/carillon/shard/backend"
)

// This file implements backend.AccessStore, which documents the methods.

var _ backend.AccessStore = (*Store)(nil)

func refuse(code result.Code, format string, args ...any) error {
	return &shard.Refused{Refusal: &result.Refusal{Code: code, Message: fmt.Sprintf(format, args...)}}
}

// apiError translates the errors of the control plane. isChange says whether the call may have been applied despite them.
func apiError(err error, isChange bool) error {
	if errors.Is(err, control.ErrUnavailable) {
		return &shard.Unavailable{Reason: err.Error(), RetryAfter: time.Second, Ambiguous: isChange}
	}
	return err
}

func (s *Store) SetMode(ctx context.Context, mode access.Mode) error {
	return apiError(s.change(ctx, func(v *snapshot) (values, error) {
		if v.mode.Mode == mode {
			return nil, nil
		}
		return s.withMode(v, modeRecord{Mode: mode, Version: v.mode.Version + 1}), nil
	}), true)
}

func (s *Store) CreateToken(ctx context.Context, t access.Token) (stored access.Token, err error) {
	err = s.change(ctx, func(v *snapshot) (values, error) {
		same := v.byHash[t.Hash]
		switch {
		case same != nil && same.Name == t.Name && reflect.DeepEqual(same.Grants, t.Grants):
			stored = same.Token
			return nil, nil
		case v.has(tokenPrefix + t.Name):
			return nil, refuse(result.AlreadyExists, "token %q already exists; revoke it, or choose another name", t.Name)
		case same != nil:
			return nil, refuse(result.AlreadyExists, "another token has the same secret; generate a new one")
		case len(v.tokens) >= access.MaxTokens:
			return nil, refuse(result.ResourceExhausted, "a cluster can have at most %d tokens; revoke expired or unused ones", access.MaxTokens)
		}
		stored = t
		return values{tokenPrefix + t.Name: encode(tokenRecord{
			SHA256: t.Hash[:], Grants: grantRecords(t.Grants), Created: t.Created, Expires: t.Expires, CreatedBy: t.CreatedBy,
		})}, nil
	})
	return stored, apiError(err, true)
}

func (s *Store) Tokens(ctx context.Context) ([]access.Token, error) {
	v, err := s.refresh(ctx)
	if err != nil {
		return nil, apiError(err, false)
	}
	return v.tokens, nil
}

func (s *Store) RevokeToken(ctx context.Context, name string) error {
	return s.remove(ctx, "token", tokenPrefix, name)
}

func (s *Store) PutBinding(ctx context.Context, b access.Binding) error {
	return apiError(s.change(ctx, func(v *snapshot) (values, error) {
		if !v.has(bindingPrefix+b.Name) && len(v.bindings) >= access.MaxBindings {
			return nil, refuse(result.ResourceExhausted, "a cluster can have at most %d bindings; delete unused ones", access.MaxBindings)
		}
		return values{bindingPrefix + b.Name: encode(bindingRecordOf(b))}, nil
	}), true)
}

func (s *Store) Bindings(ctx context.Context) ([]access.Binding, error) {
	v, err := s.refresh(ctx)
	if err != nil {
		return nil, apiError(err, false)
	}
	return v.bindings, nil
}

func (s *Store) DeleteBinding(ctx context.Context, name string) error {
	return s.remove(ctx, "binding", bindingPrefix, name)
}

func (s *Store) remove(ctx context.Context, kind, prefix, name string) error {
	return apiError(s.change(ctx, func(v *snapshot) (values, error) {
		if !v.has(prefix + name) {
			return nil, refuse(result.NotFound, "%s %q does not exist", kind, name)
		}
		return values{prefix + name: nil}, nil
	}), true)
}
