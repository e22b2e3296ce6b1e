package sim

import (
	"slices"

	"github.com/carillon-scheduler/carillon/fsm/query"
	"github.com/carillon-scheduler/carillon/fsm/result"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// sequences is the model's record of all sequences.
type sequences struct {
	// members holds every job that was created in a sequence, by id, and order those that still have a position, head first.
	members map[string]*sequenceMember
	order   map[sequenceName][]*sequenceMember
}

type sequenceName struct{ tenant, queue, key string }

type sequenceMember struct {
	sequence                 sequenceName
	jobID                    string
	incarnation              uint64
	continues, dead, deleted bool
	// blockedIn is the shard in which it was blocked, until it starts.
	blockedIn *shardModel
}

func newSequences() sequences {
	return sequences{members: map[string]*sequenceMember{}, order: map[sequenceName][]*sequenceMember{}}
}

// note records the sequences that accepted creates ask for.
func (s sequences) note(cmd *storagev1.CreateJobs, r result.Result) {
	for i, item := range cmd.GetItems() {
		if q := item.Template.GetSequence(); q != nil && r.Items[i].Refusal == nil && !r.Items[i].Duplicate {
			s.members[item.JobId] = &sequenceMember{
				sequence: sequenceName{item.Tenant, item.Template.Queue, q.Key}, jobID: item.JobId, incarnation: r.Items[i].Incarnation,
				continues: q.ContinueOnFailure,
			}
		}
	}
}

func (s sequences) join(m *sequenceMember) { s.order[m.sequence] = append(s.order[m.sequence], m) }

func (s sequences) leave(m *sequenceMember) {
	s.order[m.sequence] = slices.DeleteFunc(s.order[m.sequence], func(other *sequenceMember) bool { return other == m })
}

// sequenceEvent updates the sequence of an event's job, if it is in one.
func (in *entry) sequenceEvent(ev *storagev1.Event) {
	s := in.c.model.sequences
	m := s.members[ev.JobId]
	if m == nil || m.incarnation != ev.Incarnation || isStep(ev.Kind) && ev.Type != storagev1.EventType_EVENT_TYPE_LEASED {
		return
	}
	switch ev.Type {
	case storagev1.EventType_EVENT_TYPE_JOB_CREATED:
		s.join(m)
	case storagev1.EventType_EVENT_TYPE_BLOCKED:
		m.blockedIn = in.s
	case storagev1.EventType_EVENT_TYPE_LEASED, storagev1.EventType_EVENT_TYPE_RUNNING:
		in.startedInSequence(m)
	case storagev1.EventType_EVENT_TYPE_SUCCEEDED, storagev1.EventType_EVENT_TYPE_CANCELLED, storagev1.EventType_EVENT_TYPE_EXPIRED,
		storagev1.EventType_EVENT_TYPE_SKIPPED, storagev1.EventType_EVENT_TYPE_PURGED:
		s.leave(m)
	case storagev1.EventType_EVENT_TYPE_DEAD, storagev1.EventType_EVENT_TYPE_POISONED:
		if m.dead = true; m.deleted || m.continues && ev.Reason != "restored" {
			s.leave(m)
			in.c.model.passed = append(in.c.model.passed, m)
		} else {
			in.c.model.resumable = append(in.c.model.resumable, identityOf(ev))
		}
	case storagev1.EventType_EVENT_TYPE_JOB_DELETED:
		if m.deleted = true; m.dead {
			s.leave(m)
		}
	case storagev1.EventType_EVENT_TYPE_REQUEUED:
		if m.dead = false; slices.Contains(s.order[m.sequence], m) {
			in.c.count(RequeuedInPosition)
		} else if !in.regainedPosition(m, ev) {
			in.c.count(RequeuedAtTail)
			s.join(m)
		}
	default:
	}
}

// regainedPosition reports whether a requeue has put m before a dead letter that it also selects, and does the same in the model.
func (in *entry) regainedPosition(m *sequenceMember, ev *storagev1.Event) bool {
	order := in.c.model.sequences.order
	i := slices.IndexFunc(order[m.sequence], func(other *sequenceMember) bool { return other.dead && other.incarnation > m.incarnation })
	if i < 0 {
		return false
	}
	if e, _, _ := query.Find(in.rows, identityOf(ev).String()); e.GetSequencePosition() != m.incarnation {
		return false
	}
	order[m.sequence] = slices.Insert(order[m.sequence], i, m)
	return true
}

// startedInSequence checks O1: only the head of a sequence starts. It stays the head until its execution has ended, and by S2 and F4
// no lease outlasts that, so two jobs of a sequence are never leased at once.
func (in *entry) startedInSequence(m *sequenceMember) {
	if i := slices.Index(in.c.model.sequences.order[m.sequence], m); i != 0 {
		in.c.fail("O1: shard %d: %s has started at position %d of its sequence", in.shard, m.jobID, i)
	}
	if m.blockedIn == nil {
		return
	}
	if in.c.count(FollowerStarted); m.blockedIn != in.s {
		in.c.count(SequenceCrossedSplit)
	}
	m.blockedIn = nil
}
