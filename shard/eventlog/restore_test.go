package eventlog

import (
	"testing"

	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

func TestOnlyACheckpointWithoutUnreadEventsIsCarriedToANewLog(t *testing.T) {
	at := func(cluster string, history, offset uint64) Cursor {
		return End(cluster, []*storagev1.Meta{nil, {History: history, EventOffset: offset}})
	}
	start := at("new", 9, 0)
	for name, c := range map[string]struct {
		checkpoint string
		end        uint64
		hasGap     bool
	}{
		"at the end":                  {at("old", 1, 5).String(), 5, false},
		"committed during the backup": {at("old", 1, 6).String(), 5, false},
		"behind":                      {at("old", 1, 4).String(), 5, true},
		"from before a rescue":        {at("old", 0, 5).String(), 5, true},
		"from an earlier cluster":     {at("older", 1, 5).String(), 5, true},
		"malformed":                   {"x", 5, true},
		"oldest, with events":         {"", 5, true},
		"oldest, without events":      {"", 0, false},
	} {
		carried, hasGap := Carry(c.checkpoint, at("old", 1, c.end), start)
		if hasGap != c.hasGap || (carried == start.String()) == hasGap || carried == "" {
			t.Errorf("%s: got %q and %t", name, carried, hasGap)
		}
	}
}

func TestACheckpointFromBeforeASplitHasAGapIfTheNewLogHasEvents(t *testing.T) {
	trunk := &storagev1.Meta{History: 1, EventOffset: 5}
	for events := range uint64(2) {
		end := End("old", []*storagev1.Meta{trunk, {History: 1, EventOffset: events}})
		if _, hasGap := Carry(End("old", []*storagev1.Meta{trunk}).String(), end, Cursor{}); hasGap != (events > 0) {
			t.Errorf("with %d events, the gap is %t", events, hasGap)
		}
	}
}

func TestACheckpointContinuesInARestoredLog(t *testing.T) {
	at := func(cluster string, history uint64, offsets ...uint64) Cursor {
		var metas []*storagev1.Meta
		for _, offset := range offsets {
			metas = append(metas, &storagev1.Meta{History: history, EventOffset: offset})
		}
		return End(cluster, metas)
	}
	for name, c := range map[string]struct {
		checkpoint, want Cursor
		hasGap           bool
	}{
		"behind":                  {at("old", 1, 2, 3), at("new", 9, 2, 3), false},
		"beyond the end":          {at("old", 1, 6, 3), at("new", 9, 5, 3), false},
		"from before a split":     {at("old", 1, 2), at("new", 9, 2, 0), false},
		"from after a later one":  {at("old", 1, 7, 7, 7), at("new", 9, 5, 5), false},
		"from before a rescue":    {at("old", 0, 2, 3), at("old", 0, 2, 3), true},
		"from an earlier cluster": {at("older", 1, 2, 3), at("older", 1, 2, 3), true},
	} {
		if got, hasGap := Continue(c.checkpoint.String(), at("old", 1, 5, 5), at("new", 9, 5, 5)); got != c.want.String() || hasGap != c.hasGap {
			t.Errorf("%s: got %q and %t", name, got, hasGap)
		}
	}
	if got, hasGap := Continue("", at("old", 1, 5), at("new", 9, 5)); got != "" || hasGap {
		t.Errorf("a consumer without a checkpoint gets %q and %t", got, hasGap)
	}
}
