// Package settings has what the services for queues, tenants and other named settings share: versioned updates, paging, pauses and
// rates.
package settings

import (
	"cmp"
	"context"
	"errors"
	"slices"

	"github.com/carillon-scheduler/carillon/fsm/result"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
	"github.com/carillon-scheduler/carillon/rpc/internal/propose"
	"github.com/carillon-scheduler/carillon/rpc/internal/validate"
	"github.com/carillon-scheduler/carillon/shard"
	"github.com/carillon-scheduler/carillon/shard/backend"
)

// AnyIfZero converts the API's expected version, where 0 means any, to the backend's.
func AnyIfZero(expected uint64) uint64 {
	if expected == 0 {
		return backend.AnyVersion
	}
	return expected
}

func Exists(err error) bool { return propose.RefusedWith(err, result.AlreadyExists) }

// stored is what queues and tenants have in common.
type stored interface{ GetVersion() uint64 }

// GetForUpdate returns the function with which an update reads the current settings. Pausing or draining (stops) must work
// for a name without settings, so unless a version is expected, missing settings are read as blank, with version 0.
func GetForUpdate[S stored](
	get func(context.Context, string) (S, error), blank S, expected uint64, stops bool,
) func(context.Context, string) (S, error) {
	if expected != 0 || !stops {
		return get
	}
	return func(ctx context.Context, name string) (S, error) {
		current, err := get(ctx, name)
		if propose.RefusedWith(err, result.NotFound) {
			return blank, nil
		}
		return current, err
	}
}

// Replace reads, modifies and writes settings. Without an expected version, it tries up to propose.MaxTries times when it
// loses a race with another writer.
func Replace[S stored](
	ctx context.Context, name string, expected uint64, get func(context.Context, string) (S, error),
	put func(context.Context, S, uint64) (S, error), change func(S) (S, error),
) (S, error) {
	var none S
	var err error
	for range propose.MaxTries {
		var current S
		if current, err = get(ctx, name); err != nil {
			return none, err
		}
		if version := current.GetVersion(); expected != 0 && version != expected {
			return none, &shard.Refused{Refusal: &result.Refusal{Code: result.Aborted, Message: "expected_version is not the current version", Version: version}}
		}
		var now S
		if now, err = change(current); err != nil {
			return none, err
		}
		now, err = put(ctx, now, current.GetVersion())
		isRace := propose.RefusedWith(err, result.Aborted) || current.GetVersion() == 0 && Exists(err)
		if expected != 0 || !isRace {
			return now, err
		}
	}
	return none, propose.ErrKeepsChanging
}

// Lagging separates a *Lagging, which means that the change succeeded, from real errors.
func Lagging(err error) (shards []uint32, other error) {
	var l *backend.Lagging
	if errors.As(err, &l) {
		return l.Shards, nil
	}
	return nil, err
}

// NamedPage requests a page of a list that is sorted by name: at most limit names greater than after.
type NamedPage struct {
	list  shard.List
	Limit int
	// After is the last name on the previous page, or empty for the first page.
	After string
}

func ParsePage(list string, size int32, token string) (NamedPage, error) {
	var v validate.Violations
	page := NamedPage{list: shard.ListOf(list), Limit: v.PageSize(size)}
	at, err := page.list.Parse(token)
	if err != nil {
		v.Add("page_token", "is malformed or belongs to a different list")
	}
	page.After = string(at.Key)
	return page, v.Err()
}

// Next returns the token of the page that follows the name last.
func (p NamedPage) Next(last string) string {
	return p.list.Token(shard.Position{Key: []byte(last)})
}

// Page cuts one page out of all settings, ordered by name.
func Page[S any](list string, all []S, name func(S) string, size int32, token string) (page []S, next string, err error) {
	request, err := ParsePage(list, size, token)
	if err != nil {
		return nil, "", err
	}
	all = slices.Clone(all)
	slices.SortFunc(all, func(a, b S) int { return cmp.Compare(name(a), name(b)) })
	for _, s := range all {
		if name(s) <= request.After {
			continue
		}
		if len(page) == request.Limit {
			return page, request.Next(name(page[request.Limit-1])), nil
		}
		page = append(page, s)
	}
	return page, "", nil
}

func SamePairs(a, b []*storagev1.KeyValue) bool {
	return slices.EqualFunc(a, b, func(x, y *storagev1.KeyValue) bool { return x.Key == y.Key && x.Value == y.Value })
}
