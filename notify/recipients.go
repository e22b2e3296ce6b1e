package notify

import (
	"slices"
	"time"

	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// handoverTimeout is how long a message is left to other processes, which may know its recipients better.
const handoverTimeout = 5 * time.Minute

// choosesOnSending reports whether the process that sends an incident's message chooses its recipients, as described at [Sharing].
func (n *Notifier) choosesOnSending(in *incident) bool {
	return n.config.Sharing != nil && n.config.Recipients != nil && in.Kind != Gap
}

// knows reports whether this process has the information to choose a job's recipients.
func (n *Notifier) knows(id string) bool {
	sharing := n.config.Sharing
	return sharing == nil || sharing.KnowsJob == nil || sharing.KnowsJob(id)
}

// chooseFor returns this process's recipients for one of an incident's jobs.
func (n *Notifier) chooseFor(in *incident, id string) []string {
	return n.config.Recipients(&carillonv1.Job{Id: id, Tenant: in.Tenant, Queue: in.Queue})
}

// choose returns this process's recipients for the jobs in an incident's message, and whether it knows all those jobs.
func (n *Notifier) choose(in *incident) (to []string, isKnown bool) {
	isKnown = true
	for _, id := range append(slices.Clone(in.Jobs), in.Last.JobID) {
		isKnown = isKnown && n.knows(id)
		for _, name := range n.chooseFor(in, id) {
			if !slices.Contains(to, name) {
				to = append(to, name)
			}
		}
	}
	return to, isKnown
}

// mayShow reports whether all recipients of an incident's message are recipients of a job, and so may see its command and output.
// The process that grouped the jobs may have had other addresses for them.
func (n *Notifier) mayShow(in *incident, id string) bool {
	if !n.choosesOnSending(in) {
		return true
	}
	to, _ := n.choose(in)
	own := n.chooseFor(in, id)
	return !slices.ContainsFunc(to, func(name string) bool { return !slices.Contains(own, name) })
}

// claims reports whether this process should deal with a message that is due. If it leaves the message to the others, it notes since when.
func (n *Notifier) claims(in *incident) bool {
	if !n.choosesOnSending(in) {
		return true
	}
	to, isKnown := n.choose(in)
	if isKnown && len(to) > 0 {
		return true
	}
	if in.UnclaimedSince.IsZero() {
		in.UnclaimedSince, n.incidents.changed = time.Now(), true
	}
	if !isKnown && len(to) == 0 {
		return time.Since(in.UnclaimedSince) >= rejectionLifetime
	}
	return time.Since(in.UnclaimedSince) >= handoverTimeout
}

// renewClaims keeps other processes from discarding the messages that this one will send after an outage of its destination.
func (n *Notifier) renewClaims() {
	for _, in := range n.incidents.List {
		if in.UnclaimedSince.IsZero() || !n.choosesOnSending(in) {
			continue
		}
		if to, isKnown := n.choose(in); isKnown && len(to) > 0 {
			in.UnclaimedSince, n.incidents.changed = time.Time{}, true
		}
	}
}

// recipientsOf returns the Message.Recipients for an incident, or false if its message is for nobody.
func (n *Notifier) recipientsOf(in *incident) (to []string, ok bool) {
	if n.config.Sharing == nil {
		return in.Recipients, true
	}
	if n.choosesOnSending(in) {
		if to, _ = n.choose(in); len(to) == 0 {
			return nil, false
		}
	}
	// A partial delivery has recorded the deferred addresses. If the recipients have changed since, all the new ones get the message.
	if email, isEmail := n.config.Destination.(*Email); isEmail && in.Resend && email.reaches(to, in.Recipients) {
		return in.Recipients, true
	}
	return to, true
}
