package dispatch

import "slices"

// HoldForPoll is Piggyback for commands that arrive together with a non-blocking poll. They wait for the entry that serves the poll,
// even on an idle node, where proposing them first would make the poll wait for a second commit. The caller must call release when the
// poll has ended, which proposes them if no entry has taken them.
func (d *Dispatcher) HoldForPoll(proposals []Proposal) (release func()) {
	if !d.holdForPoll(proposals) {
		d.propose(proposals)
		return func() {}
	}
	return func() {
		var waiting []Proposal
		d.mu.Lock()
		if slices.ContainsFunc(d.piggybacked.proposals, func(p Proposal) bool { return p.Command == proposals[0].Command }) {
			waiting = d.piggybacked.take()
		}
		d.mu.Unlock()
		d.propose(waiting)
	}
}

func (d *Dispatcher) holdForPoll(proposals []Proposal) bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	p := &d.piggybacked
	isNotLed := func(one Proposal) bool { return d.shards.byID[one.Shard] == nil }
	if d.stopped || len(proposals) == 0 || len(p.proposals)+len(proposals) > maxPiggybacked || slices.ContainsFunc(proposals, isNotLed) {
		return false
	}
	if len(p.proposals) == 0 {
		p.until = d.cfg.Clock().Add(d.cfg.Tick)
		signal(d.wakePlanner)
	}
	p.proposals = append(p.proposals, proposals...)
	return true
}
