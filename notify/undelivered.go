package notify

import (
	"context"
	"errors"
	"time"
)

// escalationDelay is how long a message may fail for a reason that could pass, before Config.Undelivered gets it.
const escalationDelay = time.Minute

var errUnclaimed = errors.New("no running host has an address for it")

// escalateFailure passes a message to Config.Undelivered if the result of sending it calls for that.
func (n *Notifier) escalateFailure(ctx context.Context, in *incident, m *Message, err, leftOut error) {
	if err != nil && in.FailingSince.IsZero() {
		in.FailingSince, n.incidents.changed = time.Now(), true
	}
	switch {
	case errors.Is(err, ErrRejected) && !isTemporary(err), err != nil && time.Since(in.FailingSince) >= escalationDelay:
		n.escalate(ctx, in, m, err)
	case leftOut != nil:
		n.escalate(ctx, in, m, leftOut)
	}
}

// escalateUnclaimed passes on the messages that this process cannot address and that no other has taken. A known job without
// recipients is silent on purpose, unless another process has tried to send its message.
func (n *Notifier) escalateUnclaimed(ctx context.Context) {
	for _, in := range n.incidents.List {
		if in.UnclaimedSince.IsZero() || time.Since(in.UnclaimedSince) < handoverTimeout || !n.choosesOnSending(in) {
			continue
		}
		if to, isKnown := n.choose(in); len(to) == 0 && (!isKnown || !in.FailingSince.IsZero()) {
			n.escalate(ctx, in, in.message(n.config.ConsoleURL), errUnclaimed)
		}
	}
}

func (n *Notifier) escalate(ctx context.Context, in *incident, m *Message, cause error) {
	if n.config.Undelivered == nil || in.Escalated {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, saveTimeout) // this process may hold the shared lock
	defer cancel()
	if err := n.config.Undelivered(ctx, m, cause); err != nil {
		n.log.Warn("could not record an undelivered notification", "subject", m.logSubject(), "error", err)
		return
	}
	in.Escalated, n.incidents.changed = true, true
}
