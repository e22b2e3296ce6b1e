package rpc

import (
	"cmp"
	"context"
	"errors"
	"slices"

	"github.com/carillon-scheduler/carillon/fsm"
	"github.com/carillon-scheduler/carillon/internal/backend"
	"github.com/carillon-scheduler/carillon/internal/shard"
)

// anyIfZero converts the API's expected version, where 0 means any, to the backend's.
func anyIfZero(expected uint64) uint64 {
	if expected == 0 {
		return backend.AnyVersion
	}
	return expected
}

// refusedWith reports whether err is a refusal with this code.
func refusedWith(err error, code fsm.Code) bool {
	var refused *shard.Refused
	return errors.As(err, &refused) && refused.Refusal.Code == code
}

func exists(err error) bool { return refusedWith(err, fsm.AlreadyExists) }

// settings is what queues and tenants have in common.
type settings interface{ GetVersion() uint64 }

// getForUpdate returns the function with which an update reads the current settings. Pausing or draining (stops) must work
// for a name without settings, so unless a version is expected, missing settings are read as blank, with version 0.
func getForUpdate[S settings](
	get func(context.Context, string) (S, error), blank S, expected uint64, stops bool,
) func(context.Context, string) (S, error) {
	if expected != 0 || !stops {
		return get
	}
	return func(ctx context.Context, name string) (S, error) {
		current, err := get(ctx, name)
		if refusedWith(err, fsm.NotFound) {
			return blank, nil
		}
		return current, err
	}
}

// replaceSettings reads, modifies and writes settings. Without an expected version, it tries up to maxTries times when it
// loses a race with another writer.
func replaceSettings[S settings](
	ctx context.Context, name string, expected uint64, get func(context.Context, string) (S, error),
	put func(context.Context, S, uint64) (S, error), change func(S) S,
) (S, error) {
	var none S
	var err error
	for range maxTries {
		var current S
		if current, err = get(ctx, name); err != nil {
			return none, err
		}
		if version := current.GetVersion(); expected != 0 && version != expected {
			return none, &shard.Refused{Refusal: &fsm.Refusal{Code: fsm.Aborted, Message: "expected_version is not the current version", Version: version}}
		}
		var now S
		now, err = put(ctx, change(current), current.GetVersion())
		isRace := refusedWith(err, fsm.Aborted) || current.GetVersion() == 0 && exists(err)
		if expected != 0 || !isRace {
			return now, err
		}
	}
	return none, errKeepsChanging
}

// lagging separates a *Lagging, which means that the change succeeded, from real errors.
func lagging(err error) (shards []uint32, other error) {
	var l *backend.Lagging
	if errors.As(err, &l) {
		return l.Shards, nil
	}
	return nil, err
}

// namedPage requests a page of a list that is sorted by name: at most limit names greater than after.
type namedPage struct {
	list  shard.List
	limit int
	// after is the last name on the previous page, or empty for the first page.
	after string
}

func parseNamedPage(list string, size int32, token string) (namedPage, error) {
	var v violations
	page := namedPage{list: shard.ListOf(list), limit: v.pageSize(size)}
	at, err := page.list.Parse(token)
	if err != nil {
		v.add("page_token", "is malformed or belongs to a different list")
	}
	page.after = string(at.Key)
	return page, v.err()
}

// next returns the token of the page that follows the name last.
func (p namedPage) next(last string) string {
	return p.list.Token(shard.Position{Key: []byte(last)})
}

// pageOfSettings cuts one page out of all settings, ordered by name.
func pageOfSettings[S any](list string, all []S, name func(S) string, size int32, token string) (page []S, next string, err error) {
	request, err := parseNamedPage(list, size, token)
	if err != nil {
		return nil, "", err
	}
	all = slices.Clone(all)
	slices.SortFunc(all, func(a, b S) int { return cmp.Compare(name(a), name(b)) })
	for _, s := range all {
		if name(s) <= request.after {
			continue
		}
		if len(page) == request.limit {
			return page, request.next(name(page[request.limit-1])), nil
		}
		page = append(page, s)
	}
	return page, "", nil
}

// maxTries limits how often a call repeats a read and write that lost a race with another change.
const maxTries = 5

// keepsChanging replaces a version conflict with a retryable error. It is for callers that gave no expected version, for
// whom repeatedly losing a race is temporary and not a conflict.
func keepsChanging(err error) error {
	if !refusedWith(err, fsm.Aborted) {
		return err
	}
	return errKeepsChanging
}

var errKeepsChanging = &shard.Refused{Refusal: &fsm.Refusal{Code: fsm.Moved, Message: "too many concurrent updates; try again"}}
