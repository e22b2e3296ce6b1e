package identity

import (
	"fmt"
	"time"

	"github.com/carillon-scheduler/carillon/internal/api/access"
)

const (
	// MinStalenessLimit is the least Config.MaxStaleness. It outlasts one failed poll of the control plane.
	MinStalenessLimit = 5 * time.Second
	// staleAlarmAfter outlasts an election in the control plane.
	staleAlarmAfter = 30 * time.Second
)

// isTooStale reports whether the records are older than Config.MaxStaleness. A copy is of unknown age, so that a restart does not
// extend the limit.
func (s *Store) isTooStale() bool {
	confirmed := s.confirmed.Load()
	return s.cfg.MaxStaleness > 0 && (confirmed == nil || time.Since(*confirmed) > s.cfg.MaxStaleness)
}

// markIfStale returns a caller whose grants come from the records, as a marked copy if these are too old.
func (s *Store) markIfStale(p *access.Principal) *access.Principal {
	if p == nil || !s.isTooStale() {
		return p
	}
	marked := *p
	marked.Unconfirmed = fmt.Errorf("this node has not been able to check for revoked credentials within --max-access-staleness (%v); "+
		"use another node or the admin token", s.cfg.MaxStaleness)
	return &marked
}

// stalenessAlarm returns the message of the alarm access-stale, or "" if there is no reason for it.
func (s *Store) stalenessAlarm(now time.Time) string {
	since, when := s.created, "this node started"
	if confirmed := s.confirmed.Load(); confirmed != nil {
		since, when = *confirmed, confirmed.UTC().Format(time.RFC3339)
	}
	cause := "the control plane has not confirmed the tokens and bindings since " + when
	switch {
	case s.Mode() != access.Enforce:
	case s.isTooStale():
		return cause + ", so this node refuses their calls (--max-access-staleness)"
	case now.Sub(since) > staleAlarmAfter:
		return cause + ", so this node may accept revoked ones"
	}
	return ""
}
