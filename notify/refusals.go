package notify

import (
	"context"
	"slices"
	"time"

	"github.com/carillon-scheduler/carillon/internal/base/truncate"
)

// Refusal is a change to the definitions of jobs that was not applied, such as an edit of a crontab with errors.
type Refusal struct {
	// ID identifies it. Refusals with the same ID within the repeat interval are reported once, also among the processes of a Sharing.
	ID string
	// JobID is passed to Config.Recipients and Config.Sender. No such job has to exist.
	JobID string
	// Subject is one line, and Text lists the problems. Only the first 16 KiB of Text are sent.
	Subject, Text string
}

// ReportRefusal makes Run send a message of the kind Refused. It does not block, and may be called during Run. It replaces an earlier
// refusal that Run has not saved yet.
func (n *Notifier) ReportRefusal(r Refusal) { n.refusal.Store(&r) }

// recordRefusal turns the argument of ReportRefusal into an incident. The caller holds mu.
func (n *Notifier) recordRefusal(ctx context.Context) error {
	r, now := n.refusal.Load(), time.Now()
	if r == nil {
		return nil
	}
	in := &incident{
		Kind: Refused, Tenant: n.config.Filter.GetTenant(), Queue: n.config.Filter.GetQueue(), Unreported: 1, Since: now, Opened: now, Updated: now,
		Last: problem{EventID: r.ID, JobID: r.JobID, Subject: r.Subject, Reason: string(truncate.First([]byte(r.Text), maxLogBytes)), Time: now},
	}
	if n.config.Recipients != nil {
		in.Recipients = n.chooseFor(in, r.JobID)
	}
	if n.config.Recipients == nil || len(in.Recipients) > 0 {
		if err := n.update(ctx, func() { n.incidents.addRefusal(in) }); err != nil {
			return err
		}
	}
	n.refusal.CompareAndSwap(r, nil)
	return nil
}

func (s *incidents) addRefusal(added *incident) {
	if !slices.ContainsFunc(s.List, func(in *incident) bool {
		return in.Kind == Refused && in.Last.EventID == added.Last.EventID && added.Opened.Sub(in.Opened) < s.interval
	}) {
		s.List, s.changed = append(s.List, added), true
	}
}
