package peer

import (
	"slices"
	"testing"
	"time"
)

const ms = time.Millisecond

// probed is a monitor on a virtual clock.
type probed struct {
	SlownessMonitor
	now time.Time
}

func newProbed() *probed { return &probed{now: time.Unix(1_800_000_000, 0)} }

// run repeats a probe of a leader for a while, and returns the last verdict.
func (n *probed) run(length time.Duration, p SlownessProbe, peers ...SlownessPeer) (v SlownessVerdict) {
	for range length / SlownessProbeInterval {
		n.now = n.now.Add(SlownessProbeInterval)
		v = n.Observe(n.now, p, true, peers)
	}
	return v
}

func peer(store string, delay time.Duration) SlownessPeer {
	return SlownessPeer{Store: store, SlownessReport: SlownessReport{Delay: delay}}
}

func demoted(store string) SlownessPeer {
	return SlownessPeer{Store: store, SlownessReport: SlownessReport{Delay: ms, Demoted: true}}
}

func TestSuccessors(t *testing.T) {
	a, b, slow := peer("a", ms), peer("b", ms), SlownessProbe{Sync: 400 * ms}
	distant := SlownessPeer{Store: "a", SlownessReport: a.SlownessReport, RoundTrip: 401 * ms}
	for name, c := range map[string]struct {
		probe SlownessProbe
		peers []SlownessPeer
		want  []string
	}{
		"at the least delay":           {SlownessProbe{Sync: 100 * ms}, []SlownessPeer{a, b}, []string{"a", "b"}},
		"below the least delay":        {SlownessProbe{Sync: 99 * ms}, []SlownessPeer{a, b}, nil},
		"starved":                      {SlownessProbe{Wait: 500 * ms, CPU: 30 * ms}, []SlownessPeer{a, b}, []string{"a", "b"}},
		"busy":                         {SlownessProbe{Wait: 500 * ms, CPU: 450 * ms}, []SlownessPeer{a, b}, nil},
		"four times a peer's delay":    {slow, []SlownessPeer{a, peer("b", 100*ms)}, []string{"a", "b"}},
		"less than four times":         {slow, []SlownessPeer{a, peer("b", 101*ms)}, nil},
		"one peer":                     {slow, []SlownessPeer{a}, nil},
		"a peer that reports no delay": {slow, []SlownessPeer{a, peer("b", 0)}, nil},
		"a distant peer":               {slow, []SlownessPeer{distant, b}, []string{"b"}},
		"a demoted peer":               {slow, []SlownessPeer{demoted("a"), b}, []string{"b"}},
		"only demoted peers":           {slow, []SlownessPeer{demoted("a"), demoted("b")}, []string{"a", "b"}},
	} {
		if got := newProbed().run(window, c.probe, c.peers...).Successors; !slices.Equal(got, c.want) {
			t.Errorf("%s: got %v, want %v", name, got, c.want)
		}
	}
}

func TestOneLongPauseIsNotSlowness(t *testing.T) {
	n, peers := newProbed(), []SlownessPeer{peer("a", ms), peer("b", ms)}
	n.run(window, SlownessProbe{}, peers...)
	n.now = n.now.Add(time.Minute)
	n.Observe(n.now, SlownessProbe{Wait: time.Minute}, true, peers)
	n.run(window, SlownessProbe{}, peers...)
	if n.Report(n.now, 0).Demoted {
		t.Error("the node is demoted")
	}
}

func TestANodeThatIsSlowAgainReturnsLeadershipsToDemotedPeersOnlyIfItStalls(t *testing.T) {
	n, peers := newProbed(), []SlownessPeer{demoted("a"), demoted("b")}
	n.run(window, SlownessProbe{Sync: 400 * ms}, peers...)
	n.run(window, SlownessProbe{}, peers...)
	if v := n.run(time.Minute, SlownessProbe{Sync: stalledDelay - ms}, peers...); len(v.Successors) > 0 {
		t.Errorf("while slow: %+v", v)
	}
	if v := n.run(window, SlownessProbe{Sync: stalledDelay}, peers...); len(v.Successors) != 2 {
		t.Errorf("while stalled: %+v", v)
	}
}

func TestRepeatedDemotionsLastLonger(t *testing.T) {
	n, peers := newProbed(), []SlownessPeer{peer("a", ms), peer("b", ms)}
	expectDemotion := func(want time.Duration) {
		t.Helper()
		n.run(window, SlownessProbe{Sync: time.Second}, peers...)
		recovered := n.now
		for n.Report(n.now, 0).Demoted {
			n.run(SlownessProbeInterval, SlownessProbe{}, peers...)
		}
		if got := n.now.Sub(recovered); got < want || got > want+window {
			t.Errorf("demoted for %v, want %v", got, want)
		}
	}
	for _, seconds := range []time.Duration{30, 60, 120, 240, 480, 480} {
		expectDemotion(seconds * time.Second)
	}
	n.run(maxHold, SlownessProbe{}, peers...)
	expectDemotion(firstHold)
}

func TestOnlyANodeThatLedWhenItBecameSlowIsDemoted(t *testing.T) {
	for _, led := range []bool{true, false} {
		n, peers := newProbed(), []SlownessPeer{peer("a", ms), peer("b", ms)}
		for i := range window / SlownessProbeInterval {
			n.now = n.now.Add(SlownessProbeInterval)
			n.Observe(n.now, SlownessProbe{Sync: time.Second}, led && i == 0, peers)
		}
		if got := n.Report(n.now, 0).Demoted; got != led {
			t.Errorf("led: %t, demoted: %t", led, got)
		}
	}
}

func TestWhoMayLead(t *testing.T) {
	fast, slow := SlownessReport{Delay: ms}, SlownessReport{Delay: time.Second}
	for name, c := range map[string]struct {
		target, other SlownessReport
		want          bool
	}{
		"fast":                 {fast, slow, true},
		"slower than another":  {slow, fast, false},
		"as slow as the other": {slow, slow, true},
		"demoted":              {demoted("a").SlownessReport, fast, false},
		"unknown":              {SlownessReport{}, fast, true},
		"beside an unknown":    {slow, SlownessReport{}, true},
	} {
		if got := c.target.MayLead([]SlownessReport{c.target, c.other}); got != c.want {
			t.Errorf("%s: got %t", name, got)
		}
	}
}
