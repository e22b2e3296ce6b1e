package archive

import (
	"maps"
	"slices"
	"testing"
	"time"

	"filippo.io/age"
)

func newKeys(t *testing.T) Keys { return loadKeys(t, newIdentity(t).String()) }

func (m *modelCluster) restartWith(keys Keys) {
	m.history.archive.keys = keys
	m.writer = m.history.NewSegmentWriter()
}

func (m *modelCluster) wantPending(shards ...uint32) KeyChange {
	m.t.Helper()
	change, err := m.catalog().KeyChange(m.t.Context())
	if err != nil || !slices.Equal(slices.Sorted(maps.Keys(change.Pending)), shards) {
		m.t.Fatalf("the change is %+v, %v; want the pending shards %v", change, err, shards)
	}
	return change
}

func TestAKeyChangeNamesTheFirstTimeThatTheNewKeyRestores(t *testing.T) {
	old, current := newKeys(t), newKeys(t)
	m := newModelCluster(t, old)
	m.run(2)
	m.wantPending()
	m.restartWith(current)
	m.takeBases(1, 2)
	m.restartWith(old) // during a rolling restart, the shards move to a node with the old key
	m.run(1)
	m.restartWith(current)
	m.run(4)
	must(t, m.prune(24*time.Hour)) // it writes the summaries
	m.wantPending(1, 2)
	m.split()
	m.run(1)
	m.takeBases(1, 3)
	m.run(1)
	m.wantPending(4)
	m.takeBases(4)
	m.run(1)

	change := m.wantPending()
	_, err := restore(t.Context(), m.catalog(), change.FromMS)
	must(t, err)
	_, err = restore(t.Context(), m.catalog(), change.FromMS-1)
	wantError(t, err, ErrWrongKey, segmentSuffix)

	m.run(3)
	must(t, m.prune(time.Hour))
	if after := m.wantPending(); !change.IsCertain || after.FromMS != 0 {
		t.Errorf("the change is %+v before pruning, and %+v after", change, after)
	}
}

func TestOnlyAKeyThatCannotReadTheArchiveIsAChange(t *testing.T) {
	a, b := newKeys(t), newKeys(t)
	to := func(recipients ...age.Recipient) Keys { return Keys{encryption: ToRecipients, recipients: recipients} }
	both := to(a.recipients[0], b.recipients[0])
	for name, tc := range map[string]struct {
		old, current        Keys
		isChange, isCertain bool
	}{
		"never encrypted":     {Keys{}, Keys{}, false, false},
		"newly encrypted":     {Keys{}, a, false, false},
		"no longer encrypted": {a, Keys{}, true, true},
		"reordered":           {both, to(b.recipients[0], a.recipients[0]), false, false},
		"one removed":         {both, b, false, false},
		"one added":           {a, both, true, true},
		"not recorded":        {to(struct{ age.Recipient }{a.recipients[0]}), a, true, false},
	} {
		m := newModelCluster(t, tc.old)
		m.run(1)
		m.restartWith(tc.current)
		m.run(1)
		if c, err := m.catalog().KeyChange(t.Context()); err != nil || (len(c.Pending) == 2) != tc.isChange || c.IsCertain != tc.isCertain {
			t.Errorf("%s: the change is %+v, %v", name, c, err)
		}
		m.begin(m.history.archive)
		m.run(1)
		if c := m.wantPending(); (len(c.Histories) == 1) != tc.isChange || c.FromMS != 0 {
			t.Errorf("%s: in the next history, the change is %+v", name, c)
		}
	}
}

func TestASummaryWithoutKeysMayHideAnotherKey(t *testing.T) {
	m := newModelCluster(t, newKeys(t))
	m.run(4)
	hr := m.catalog().hours[0]
	hr.Keys = nil
	must(t, m.history.writeDocument(t.Context(), summaryName(hr.name), hr.summary))
	if change := m.wantPending(1, 2); change.IsCertain {
		t.Errorf("the change is %+v", change)
	}
}
