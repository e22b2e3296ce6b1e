package restore_test

import (
	"strings"
	"testing"
	"time"

	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

func TestATokenThatWasRevokedWithinTheLastRoundStaysRevoked(t *testing.T) {
	c := newCluster(t, 1)
	// round archives a queue and tokens, and returns its time.
	round := func(after time.Duration, queue string, tokens ...string) time.Time {
		c.records = []*carillonv1.ControlRecord{{Kind: carillonv1.ControlRecordKind_CONTROL_RECORD_KIND_QUEUE, Name: queue}}
		for _, name := range tokens {
			c.records = append(c.records,
				&carillonv1.ControlRecord{Kind: carillonv1.ControlRecordKind_CONTROL_RECORD_KIND_ACCESS, Name: "token/" + name, Value: []byte("{}")})
		}
		c.nowMS += after.Milliseconds()
		return c.segment()
	}
	round(5*time.Second, "q1", "kept", "old")
	unchanged := round(5*time.Second, "q1", "kept", "old")
	revoked := round(5*time.Second, "q2", "kept", "new")
	afterOutage := round(70*time.Second, "q2", "kept")
	for _, want := range []struct {
		at      time.Time
		records string
		warns   bool
	}{
		{unchanged.Add(-time.Millisecond), "q1 token/kept token/old", false},
		{revoked.Add(-time.Millisecond), "q1 token/kept", false},
		{revoked, "q2 token/kept token/new", false},
		{afterOutage.Add(-time.Minute - time.Millisecond), "q2 token/kept token/new", true},
		{afterOutage.Add(-time.Minute), "q2 token/kept", false},
	} {
		c.warnings = nil
		var names []string
		must(t, c.point(want.at, t.TempDir()).ReadControl(t.Context(), func(r *carillonv1.ControlRecord) error {
			names = append(names, r.Name)
			return nil
		}))
		if got := strings.Join(names, " "); got != want.records || (len(c.warnings) > 0) != want.warns {
			t.Errorf("got %q and the warnings %q, want %+v", got, c.warnings, want)
		}
	}
}
