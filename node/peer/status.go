package peer

import (
	"cmp"
	"slices"
	"time"
)

// PeerStatus describes the connection to a peer and the peer's health.
type PeerStatus struct {
	Store, Addr string
	// Connected reports whether this store can send to the peer. If not, Problem is the error of the last attempt.
	Connected bool
	Problem   string
	// LastHeard is when the peer's last heartbeat arrived, or zero if none has. SilentFor is the time since then, or since
	// the peer was added.
	LastHeard time.Time
	SilentFor time.Duration
	// Boot is the peer's highest known boot number, or 0 if none is known.
	Boot uint64
	// TurnAge, SyncAge, Delay and Demoted are the values of Health in the peer's last heartbeat.
	TurnAge, SyncAge, Delay time.Duration
	Demoted                 bool
	// Suspect reports whether the peer is suspected of having failed, and Reason is why the suspicion began. Flaps counts
	// false suspicions. Patient is true while the peer's timeouts are doubled because of them.
	Suspect bool
	Reason  string
	Flaps   uint64
	Patient bool
	Clock   ClockStatus
	// Dropped counts the frames and messages for the peer that were dropped.
	Dropped uint64
}

// Peers returns the status of every peer, sorted by store.
func (t *Transport) Peers() []PeerStatus {
	t.mu.Lock()
	defer t.mu.Unlock()
	now := t.cfg.Now()
	all := make([]PeerStatus, 0, len(t.links))
	for store, l := range t.links {
		s := t.detector.peers[store]
		all = append(all, PeerStatus{
			Store: store, Addr: l.addr, Connected: l.conn != nil, Problem: l.problem,
			LastHeard: s.lastSeen, SilentFor: now.Sub(latest(s.since, s.lastSeen)), Boot: max(l.boot, s.boot),
			TurnAge: s.loopAge, SyncAge: s.syncAge, Delay: l.delay, Demoted: l.demoted,
			Suspect: s.suspect, Reason: s.reason, Flaps: s.flaps, Patient: now.Before(s.doubledUntil),
			Clock: l.clocks.best(), Dropped: l.box.drops(),
		})
	}
	slices.SortFunc(all, func(a, b PeerStatus) int { return cmp.Compare(a.Store, b.Store) })
	return all
}
