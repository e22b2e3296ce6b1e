package notify

import (
	"fmt"
	"slices"
	"time"

	"github.com/carillon-scheduler/carillon/client"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

const (
	// batchSize is the number of events per batch. Twice as many ids are remembered, so that
	// events that are delivered again are not counted twice.
	batchSize = 1000
	// maxNewPerQueue is how many incidents a queue may open within the repeat interval.
	// Further jobs share one incident, which names up to that many of them.
	maxNewPerQueue = 20
	// maxUnknownPerQueue replaces that limit for jobs that the recording process does not know, because it cannot group them by
	// their recipients.
	maxUnknownPerQueue = 200
	// flappingIncidents is how many incidents within the repeat interval mark a job as flapping.
	flappingIncidents = 3
	// An incident without news is forgotten after these times. A yearly job can still recover.
	recurringLifetime = 400 * 24 * time.Hour
	oneShotLifetime   = 24 * time.Hour
	// The delay after a rejection doubles from firstRejectionDelay to lastRejectionDelay,
	// until rejectionLifetime has passed.
	firstRejectionDelay = 5 * time.Second
	lastRejectionDelay  = 10 * time.Minute
	rejectionLifetime   = 5 * 24 * time.Hour
)

// eventTypes is stored in every notifier's consumer, whose filter cannot change.
var eventTypes = []carillonv1.EventType{
	carillonv1.EventType_EVENT_TYPE_SUCCEEDED, carillonv1.EventType_EVENT_TYPE_DEAD, carillonv1.EventType_EVENT_TYPE_EXPIRED,
	carillonv1.EventType_EVENT_TYPE_SKIPPED, carillonv1.EventType_EVENT_TYPE_POISONED,
}

// readTypes are those that a notifier reads. Add new types here, so that existing consumers keep their checkpoints.
var readTypes = append(slices.Clone(eventTypes), carillonv1.EventType_EVENT_TYPE_STEP_FAILED)

// kindOf returns the problem that an event reports, or "". Runs that were skipped on
// purpose, as during a pause, are no problem.
func kindOf(e *client.Event) Kind {
	switch e.GetType() {
	case carillonv1.EventType_EVENT_TYPE_DEAD, carillonv1.EventType_EVENT_TYPE_POISONED, carillonv1.EventType_EVENT_TYPE_STEP_FAILED:
		return Failed
	case carillonv1.EventType_EVENT_TYPE_EXPIRED:
		return Missed
	case carillonv1.EventType_EVENT_TYPE_SKIPPED:
		switch e.GetReason() {
		case "skipped_missed", "skipped_window", "coalesced":
			return Missed
		case "skipped_overlap":
			return Overlapped
		}
	}
	return ""
}

// reasonOf explains why an event's runs did not start.
func reasonOf(e *client.Event) string {
	switch kind := kindOf(e); {
	case e.GetType() == carillonv1.EventType_EVENT_TYPE_EXPIRED:
		return "no worker started it before its start deadline"
	case kind == Missed:
		return "it could not start on time, and the job's catch-up policy skipped it"
	case kind == Overlapped:
		return "an earlier run had not finished"
	}
	return ""
}

// jobKey identifies a job, or a step of a workflow.
type jobKey struct{ tenant, id, step string }

func keyOf(e *client.Event) jobKey { return jobKey{e.GetTenant(), e.GetJobId(), e.GetStep()} }

func (in *incident) key() jobKey { return jobKey{in.Tenant, in.JobID, in.Step} }

// audience is what a job's definition says about its notifications.
type audience struct {
	recipients []string
	recurring  bool
	// isProvisional means that the recipients are chosen again on sending, so a job keeps its incident when they change.
	isProvisional bool
	// isUnknown means that only another process can choose the job's own recipients.
	isUnknown bool
	// hasTitle means that people know the job by something other than its id.
	hasTitle bool
	// pauseVersion is the job's version if its failures have paused it, and otherwise 0.
	pauseVersion uint64
}

// incident is a series of problems of one kind. It is stored as JSON, so its field names
// must not change.
type incident struct {
	Kind          Kind
	Tenant, Queue string
	// JobID is empty in the incident that a queue's excess jobs share. Jobs then names
	// some of those that are unreported.
	JobID      string
	Jobs       []string
	Recipients []string
	Recurring  bool
	// Step is set if the problems are those of one step of the job.
	Step string `json:",omitempty"`
	// HasTitles means that a message must look up the titles of the jobs. They are not stored, because they can come from payloads.
	HasTitles bool `json:",omitempty"`
	// PauseVersion is the version of the job when its failures last paused it.
	PauseVersion uint64 `json:",omitempty"`
	// Urgent means that the next message does not wait for the repeat interval.
	Urgent bool `json:",omitempty"`
	// Flapping means that a success ends the incident only after a whole repeat interval
	// without problems.
	Flapping bool
	// Resend marks a copy that exists only to send one message to the recipients that it
	// has not reached. Events do not change it.
	Resend bool

	// Total counts the affected runs, and Unreported those since the last message.
	Total, Unreported uint64
	// Since is the time of the first event, by the server's clock.
	Since time.Time
	Last  problem
	// RecoveryID is the id of the event that ended the incident. Closed is set once that
	// has been reported.
	RecoveryID string
	Closed     bool

	// These times are by the local clock. RejectedSince and RetryAt are zero unless the
	// destination has rejected the next message.
	Opened, Updated, Reported, RejectedSince, RetryAt time.Time
	// UnclaimedSince is when a process first left the next message to the others, or zero.
	UnclaimedSince time.Time
	// FailingSince is when a process first failed to send the next message. Escalated is set once Config.Undelivered has it.
	FailingSince time.Time `json:",omitzero"`
	Escalated    bool      `json:",omitempty"`
}

// problem is the part of an event that a message needs.
type problem struct {
	EventID, JobID, ExecutionID, Reason string
	Attempt                             uint32
	Time, Scheduled                     time.Time
	// Subject is set for the kind Refused, whose text is in Reason.
	Subject string `json:",omitempty"`
}

// incidents decides which messages are due. It does no I/O and takes the time as an argument.
type incidents struct {
	// List is in the order of opening.
	List []*incident
	// Seen holds the ids of the last events that changed List.
	Seen []string

	interval time.Duration
	// changed is set by every change, and cleared by whoever saves it.
	changed bool
}

// add records a batch of events. The problems of jobs without an audience are ignored.
func (s *incidents) add(events []*client.Event, audiences map[jobKey]*audience, now time.Time) {
	affected := map[jobKey]bool{} // spares most successes a search
	for _, in := range s.List {
		affected[in.key()] = true
	}
	for _, e := range events {
		kind, to := kindOf(e), audiences[keyOf(e)]
		isProblem := kind != "" && to != nil
		isSuccess := e.GetType() == carillonv1.EventType_EVENT_TYPE_SUCCEEDED && affected[keyOf(e)]
		if !isProblem && !isSuccess || slices.Contains(s.Seen, e.GetId()) {
			continue
		}
		if isProblem {
			affected[keyOf(e)] = true
			s.incidentFor(e, kind, to, now).add(e, to, now)
		} else {
			s.recover(e)
		}
		s.Seen, s.changed = append(s.Seen, e.GetId()), true
	}
	s.Seen = slices.Delete(s.Seen, 0, max(0, len(s.Seen)-2*batchSize))
}

// incidentFor returns the incident that a problem belongs to, which it may open.
func (s *incidents) incidentFor(e *client.Event, kind Kind, to *audience, now time.Time) *incident {
	var shared *incident
	ofQueue, ofJob := 0, 0
	for _, in := range s.List {
		isSameAudience := slices.Equal(in.Recipients, to.recipients) || to.isProvisional && in.JobID == e.GetJobId()
		if in.Resend || in.Kind != kind || in.Tenant != e.GetTenant() || in.Queue != e.GetQueue() || !isSameAudience {
			continue
		}
		switch {
		case in.key() == keyOf(e) && in.RecoveryID == "":
			return in
		case in.JobID == "":
			shared = in
		case now.Sub(in.Opened) < s.interval:
			ofQueue++
			if in.key() == keyOf(e) {
				ofJob++
			}
		}
	}
	in := &incident{Kind: kind, Tenant: e.GetTenant(), Queue: e.GetQueue(), Recipients: to.recipients, Since: e.GetTime().AsTime(), Opened: now}
	switch {
	case ofQueue < maxNewPerQueue, to.isUnknown && ofQueue < maxUnknownPerQueue:
		// A job whose runs overlap keeps succeeding between the runs that it skips.
		in.JobID, in.Recurring, in.Flapping = e.GetJobId(), to.recurring, kind == Overlapped || ofJob+1 >= flappingIncidents
		in.Step = e.GetStep()
	case shared != nil:
		return shared
	}
	s.List = append(s.List, in)
	return in
}

func (in *incident) add(e *client.Event, to *audience, now time.Time) {
	// The items of one run count as one failure. Much later, the run has probably been requeued.
	isOtherItem := in.Step != "" && in.Last.Scheduled.Equal(e.GetScheduledTime().AsTime()) && in.Last.ExecutionID != e.GetExecutionId()
	if isOtherItem && e.GetTime().AsTime().Sub(in.Last.Time) < DefaultRepeatInterval {
		return
	}
	if in.Kind == Failed && in.JobID != "" && to.pauseVersion != 0 && to.pauseVersion != in.PauseVersion {
		in.PauseVersion, in.Urgent = to.pauseVersion, true
	}
	in.HasTitles = in.HasTitles || to.hasTitle
	runs := max(1, e.GetSkippedCount())
	in.Total, in.Unreported, in.Updated = in.Total+runs, in.Unreported+runs, now
	in.Last = problem{
		EventID: e.GetId(), JobID: e.GetJobId(), ExecutionID: e.GetExecutionId(), Reason: reasonOf(e),
		Time: e.GetTime().AsTime(), Scheduled: e.GetScheduledTime().AsTime(),
	}
	if e.GetSkippedUntil() != nil {
		in.Last.Scheduled = e.GetSkippedUntil().AsTime()
	}
	if in.Kind == Failed {
		in.Last.Attempt = e.GetAttempt()
	}
	if in.JobID == "" && len(in.Jobs) < maxNewPerQueue && !slices.Contains(in.Jobs, e.GetJobId()) {
		in.Jobs = append(in.Jobs, e.GetJobId())
	}
}

// recover ends the incidents of a job that has succeeded. Flapping is judged by when the run
// was due, because a long run says nothing about the time in which it blocked others. A success
// from before the problem is one that another process has already passed.
func (s *incidents) recover(e *client.Event) {
	for _, in := range s.List {
		if in.Resend || in.key() != keyOf(e) || in.RecoveryID != "" || e.GetTime().AsTime().Before(in.Last.Time) {
			continue
		}
		if !in.Flapping || e.GetScheduledTime().AsTime().Sub(in.Last.Time) >= s.interval {
			in.RecoveryID = e.GetId()
		}
	}
}

// addGap records that events were removed before they were read.
func (s *incidents) addGap(now time.Time) {
	s.List = append(s.List, &incident{
		Kind: Gap, Unreported: 1, Since: now, Opened: now, Updated: now, Last: problem{EventID: fmt.Sprint(now.UnixNano()), Time: now},
	})
	s.changed = true
}

// expedite makes the failures that were recorded since the given time due.
func (s *incidents) expedite(since time.Time) {
	for _, in := range s.List {
		if in.Kind == Failed && in.Unreported > 0 && !in.Updated.Before(since) {
			in.Urgent, s.changed = true, true
		}
	}
}

// due returns the oldest incident that has a message to send and that claims accepts, or nil.
func (s *incidents) due(now time.Time, claims func(*incident) bool) *incident {
	for _, in := range s.List {
		isDue := in.RecoveryID != "" || in.Unreported > 0 && (in.Urgent || now.Sub(in.Reported) >= s.interval)
		if isDue && !in.Closed && !now.Before(in.RetryAt) && claims(in) {
			return in
		}
	}
	return nil
}

// reportsRecovery reports whether the next message is the recovery. The problem comes
// first, even if it is over by the time that it can be sent.
func (in *incident) reportsRecovery() bool { return in.RecoveryID != "" && !in.Reported.IsZero() }

// message returns the next message about the incident, without its recipients and what must be read from the server.
func (in *incident) message(console string) *Message {
	last := in.Last
	m := &Message{
		ID: last.EventID, Kind: in.Kind, Tenant: in.Tenant, Queue: in.Queue, JobID: last.JobID, Jobs: in.Jobs,
		Count: in.Unreported, Total: in.Total, Since: in.Since, Time: last.Time, Scheduled: last.Scheduled,
		ExecutionID: last.ExecutionID, Attempt: last.Attempt, Error: last.Reason, URL: console, details: details{step: in.Step},
	}
	if in.Kind == Refused {
		m.ID += fmt.Sprint("/", in.Opened.UnixNano()) // or a mailbox would drop the same refusal on another day
		m.JobID, m.Error, m.Log, m.title = "", "", printable(last.Reason), oneLine(last.Subject)
		return m
	}
	if in.reportsRecovery() {
		m.ID, m.Kind, m.RecoveredFrom, m.Count = last.EventID+"/"+in.RecoveryID, Recovered, in.Kind, in.Total
	}
	switch {
	case last.ExecutionID != "":
		m.URL = pageURL(console, "execution", in.Tenant, last.ExecutionID)
	case last.JobID != "":
		m.URL = pageURL(console, "job", in.Tenant, last.JobID)
	}
	return m
}

// delivered records that the destination has accepted in's message.
func (s *incidents) delivered(in *incident, now time.Time) {
	in.Closed, in.UnclaimedSince = in.reportsRecovery(), time.Time{}
	in.Urgent, in.FailingSince, in.Escalated = false, time.Time{}, false
	in.Unreported, in.Jobs, in.Reported, in.RejectedSince, in.RetryAt = 0, nil, now, time.Time{}, time.Time{}
	s.List = slices.DeleteFunc(s.List, func(other *incident) bool { return other == in && in.Resend })
	s.changed = true
}

// deliveredExcept records that in's message has reached all but the deferred recipients. It
// returns a copy of in that holds the message for them, so that they delay nobody else.
func (s *incidents) deliveredExcept(in *incident, deferred []string, now time.Time) *incident {
	rest := *in
	rest.Recipients, rest.Resend = deferred, true
	s.delivered(in, now)
	s.List = append(s.List, &rest)
	return &rest
}

// rejected postpones in's message, and returns the delay.
func (s *incidents) rejected(in *incident, now time.Time) time.Duration {
	if in.RejectedSince.IsZero() {
		in.RejectedSince = now
	}
	delay := min(max(now.Sub(in.RejectedSince), firstRejectionDelay), lastRejectionDelay).Round(time.Second)
	in.RetryAt, in.UnclaimedSince, s.changed = now.Add(delay), time.Time{}, true
	return delay
}

// expire removes the incidents that no longer matter, and returns those among them whose
// message was rejected for too long.
func (s *incidents) expire(now time.Time) (abandoned []*incident) {
	before := len(s.List)
	s.List = slices.DeleteFunc(s.List, func(in *incident) bool {
		switch {
		case in.RetryAt.Sub(in.RejectedSince) > rejectionLifetime:
			abandoned = append(abandoned, in)
			return true
		case in.Closed: // it still counts towards the limits of its queue and job
			return now.Sub(in.Opened) >= s.interval
		case in.Unreported > 0 || in.RecoveryID != "":
			return false
		case in.Recurring:
			return now.Sub(in.Updated) > recurringLifetime
		}
		return now.Sub(in.Reported) > max(oneShotLifetime, s.interval)
	})
	s.changed = s.changed || len(s.List) < before
	return abandoned
}
