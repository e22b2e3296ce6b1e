package slowness

import (
	"slices"
	"testing"
	"time"
)

const ms = time.Millisecond

// probed is a monitor on a virtual clock.
type probed struct {
	Monitor
	now time.Time
}

func newProbed() *probed { return &probed{now: time.Unix(1_800_000_000, 0)} }

// run repeats a probe of a leader for a while, and returns the last verdict.
func (n *probed) run(length time.Duration, p Probe, peers ...Peer) (v Verdict) {
	for range length / ProbeInterval {
		n.now = n.now.Add(ProbeInterval)
		v = n.Observe(n.now, p, true, peers)
	}
	return v
}

func peer(store string, delay time.Duration) Peer {
	return Peer{Store: store, Report: Report{Delay: delay}}
}

func demoted(store string) Peer { return Peer{Store: store, Report: Report{Delay: ms, Demoted: true}} }

func TestSuccessors(t *testing.T) {
	a, b, slow := peer("a", ms), peer("b", ms), Probe{Sync: 400 * ms}
	distant := Peer{Store: "a", Report: a.Report, RoundTrip: 401 * ms}
	for name, c := range map[string]struct {
		probe Probe
		peers []Peer
		want  []string
	}{
		"at the least delay":           {Probe{Sync: 100 * ms}, []Peer{a, b}, []string{"a", "b"}},
		"below the least delay":        {Probe{Sync: 99 * ms}, []Peer{a, b}, nil},
		"starved":                      {Probe{Wait: 500 * ms, CPU: 30 * ms}, []Peer{a, b}, []string{"a", "b"}},
		"busy":                         {Probe{Wait: 500 * ms, CPU: 450 * ms}, []Peer{a, b}, nil},
		"four times a peer's delay":    {slow, []Peer{a, peer("b", 100*ms)}, []string{"a", "b"}},
		"less than four times":         {slow, []Peer{a, peer("b", 101*ms)}, nil},
		"one peer":                     {slow, []Peer{a}, nil},
		"a peer that reports no delay": {slow, []Peer{a, peer("b", 0)}, nil},
		"a distant peer":               {slow, []Peer{distant, b}, []string{"b"}},
		"a demoted peer":               {slow, []Peer{demoted("a"), b}, []string{"b"}},
		"only demoted peers":           {slow, []Peer{demoted("a"), demoted("b")}, []string{"a", "b"}},
	} {
		if got := newProbed().run(window, c.probe, c.peers...).Successors; !slices.Equal(got, c.want) {
			t.Errorf("%s: got %v, want %v", name, got, c.want)
		}
	}
}

func TestOneLongPauseIsNotSlowness(t *testing.T) {
	n, peers := newProbed(), []Peer{peer("a", ms), peer("b", ms)}
	n.run(window, Probe{}, peers...)
	n.now = n.now.Add(time.Minute)
	n.Observe(n.now, Probe{Wait: time.Minute}, true, peers)
	n.run(window, Probe{}, peers...)
	if n.Report(n.now, 0).Demoted {
		t.Error("the node is demoted")
	}
}

func TestANodeThatIsSlowAgainReturnsLeadershipsToDemotedPeersOnlyIfItStalls(t *testing.T) {
	n, peers := newProbed(), []Peer{demoted("a"), demoted("b")}
	n.run(window, Probe{Sync: 400 * ms}, peers...)
	n.run(window, Probe{}, peers...)
	if v := n.run(time.Minute, Probe{Sync: stalledDelay - ms}, peers...); len(v.Successors) > 0 {
		t.Errorf("while slow: %+v", v)
	}
	if v := n.run(window, Probe{Sync: stalledDelay}, peers...); len(v.Successors) != 2 {
		t.Errorf("while stalled: %+v", v)
	}
}

func TestRepeatedDemotionsLastLonger(t *testing.T) {
	n, peers := newProbed(), []Peer{peer("a", ms), peer("b", ms)}
	expectDemotion := func(want time.Duration) {
		t.Helper()
		n.run(window, Probe{Sync: time.Second}, peers...)
		recovered := n.now
		for n.Report(n.now, 0).Demoted {
			n.run(ProbeInterval, Probe{}, peers...)
		}
		if got := n.now.Sub(recovered); got < want || got > want+window {
			t.Errorf("demoted for %v, want %v", got, want)
		}
	}
	for _, seconds := range []time.Duration{30, 60, 120, 240, 480, 480} {
		expectDemotion(seconds * time.Second)
	}
	n.run(maxHold, Probe{}, peers...)
	expectDemotion(firstHold)
}

func TestOnlyANodeThatLedWhenItBecameSlowIsDemoted(t *testing.T) {
	for _, led := range []bool{true, false} {
		n, peers := newProbed(), []Peer{peer("a", ms), peer("b", ms)}
		for i := range window / ProbeInterval {
			n.now = n.now.Add(ProbeInterval)
			n.Observe(n.now, Probe{Sync: time.Second}, led && i == 0, peers)
		}
		if got := n.Report(n.now, 0).Demoted; got != led {
			t.Errorf("led: %t, demoted: %t", led, got)
		}
	}
}

func TestWhoMayLead(t *testing.T) {
	fast, slow := Report{Delay: ms}, Report{Delay: time.Second}
	for name, c := range map[string]struct {
		target, other Report
		want          bool
	}{
		"fast":                 {fast, slow, true},
		"slower than another":  {slow, fast, false},
		"as slow as the other": {slow, slow, true},
		"demoted":              {demoted("a").Report, fast, false},
		"unknown":              {Report{}, fast, true},
		"beside an unknown":    {slow, Report{}, true},
	} {
		if got := c.target.MayLead([]Report{c.target, c.other}); got != c.want {
			t.Errorf("%s: got %t", name, got)
		}
	}
}
