package eventlog

import (
	"context"
	"errors"
	"math"
	"reflect"
	"testing"
	"time"

	"github.com/carillon-scheduler/carillon/fsm/rows"
	"github.com/carillon-scheduler/carillon/shard"
)

// Package node tests reading through the API. These tests cover the edges that are expensive to reach there.

func TestACursorSurvivesEncodingAndDetectsEveryChangedCharacter(t *testing.T) {
	want := Cursor{cluster: math.MaxUint64, sinceMS: 5, next: 2, positions: []position{{7, 1, 2}, {7, math.MaxUint64, 0}, {9, 0, math.MaxUint32}}}
	text := want.String()
	if got, err := ParseCursor(text); err != nil || !reflect.DeepEqual(got, want) {
		t.Fatalf("got %v, %v", got, err)
	}
	for i := range text {
		changed := []byte(text)
		if changed[i] = 'A'; text[i] == 'A' {
			changed[i] = 'B'
		}
		for _, damaged := range []string{string(changed), text[:i]} {
			if _, err := ParseCursor(damaged); !errors.Is(err, ErrMalformedCursor) {
				t.Errorf("%q: %v", damaged, err)
			}
		}
	}
}

func TestAPositionExpiresByTrimmingOrByANewHistory(t *testing.T) {
	h := head{history: 7, trimmed: 10, end: 20}
	for p, want := range map[position]error{
		{7, 9, 3}:  ErrTrimmed,
		{7, 10, 0}: nil,
		{7, 21, 0}: nil, // this replica may be behind
		{8, 0, 0}:  nil,
		{6, 15, 0}: ErrOtherHistory,
	} {
		if err := h.check(p); !errors.Is(err, want) {
			t.Errorf("%+v: %v, want %v", p, err, want)
		}
	}
}

// unreachableShards is a cluster of one shard that cannot be read.
type unreachableShards struct{ *shard.Map }

func (unreachableShards) View(context.Context, uint32, bool, func(rows.Reader) error) error {
	return errors.New("no quorum")
}

func TestOnlyWaitingCallsCountTowardsMaxPollers(t *testing.T) {
	r := NewReader(unreachableShards{shard.EvenMap(1, 1)}, "id")
	var last *waiter
	for range MaxPollers {
		var err error
		if last, err = r.watcher.join(allShards, Subject{}); err != nil {
			t.Fatal(err)
		}
	}
	q := Query{Cursor: Cursor{cluster: r.cluster, positions: make([]position, 1)}, Limit: 1}
	if _, err := r.Read(t.Context(), q); err != nil {
		t.Errorf("without a wait: %v", err)
	}
	q.Wait = time.Minute
	if _, err := r.Read(t.Context(), q); !errors.As(err, new(*shard.Overloaded)) {
		t.Errorf("with a wait: %v", err)
	}
	r.watcher.leave(last)
	if page, err := r.Read(t.Context(), q); err != nil || page.CaughtUp || !errors.As(page.Stalled, new(*shard.Unavailable)) {
		t.Errorf("a node that is cut off gives %+v, %v", page, err)
	}
}
