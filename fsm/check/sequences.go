package check

import (
	"github.com/cespare/xxhash/v2"

	"github.com/carillon-scheduler/carillon/fsm/keys"
	"github.com/carillon-scheduler/carillon/fsm/rows"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// decodeMember returns nil if a sequence's row cannot be decoded or does not match its key.
func decodeMember(key, value []byte) *storagev1.SequenceMember {
	ref, ok := keys.ParseSequence(key)
	m := &storagev1.SequenceMember{}
	if !ok || m.UnmarshalVT(value) != nil || m.Position == 0 || !ref.IsHead() && m.Position != ref.Position {
		return nil
	}
	return m
}

// readMember returns nil if the row is missing, and also if it is damaged, in which case readable is false.
func readMember(r rows.Reader, ref keys.SequenceRef) (m *storagev1.SequenceMember, readable bool) {
	key := ref.Key()
	value, ok := r.Get(key)
	if !ok {
		return nil, true
	}
	m = decodeMember(key, value)
	return m, m != nil
}

// findMember reads the row at e's position. readable is false if that or the sequence's head is damaged.
func findMember(r rows.Reader, e *storagev1.Execution) (ref keys.SequenceRef, m *storagev1.SequenceMember, readable bool) {
	ref = keys.SequenceOf(e.Tenant, e.JobId, e.Template)
	head, isHeadReadable := readMember(r, ref)
	if head.GetPosition() == rows.Position(e) {
		return ref, head, isHeadReadable
	}
	ref = ref.At(rows.Position(e))
	m, readable = readMember(r, ref)
	return ref, m, readable && isHeadReadable
}

// needsMember reports whether e, which is stored at key and may be nil, has a position in a sequence.
func needsMember(key []byte, e *storagev1.Execution) bool {
	hasEnded := key[0] == keys.KindEnded || key[0] == keys.KindStep || key[0] == keys.KindDead && !rows.HoldsPosition(e)
	return e.GetTemplate().GetSequence() != nil && !hasEnded
}

func isMemberOf(m *storagev1.SequenceMember, e *storagev1.Execution) bool {
	return m != nil && m.JobId == e.JobId && m.Incarnation == e.Incarnation
}

// hasStateOf reports whether m records that e is blocked or a dead letter.
func hasStateOf(m *storagev1.SequenceMember, e *storagev1.Execution) bool {
	return m.Dead == rows.HoldsPosition(e) && (!isBlocked(e) || m.BlockedNominalMs == e.NominalMs)
}

func isBlocked(e *storagev1.Execution) bool {
	return e.State == storagev1.ExecutionState_EXECUTION_STATE_BLOCKED
}

func wakeTimer(atMS int64, id keys.Identity) []byte {
	return keys.ExecutionTimer(atMS, keys.TimerWake, &id)
}

// inSequence checks an execution, which may be nil, against its sequence.
func (c *checker) inSequence(key []byte, e *storagev1.Execution) {
	if !needsMember(key, e) {
		return
	}
	c.numbers(key, e.SequencePosition, 0)
	ref, m, readable := findMember(c.r, e)
	if isMemberOf(m, e) {
		c.references.match(xxhash.Sum64(ref.Key()))
	}
	isAdmitted := key[0] == keys.KindReady || key[0] == keys.KindLeased || isRunning(e) ||
		e.State == storagev1.ExecutionState_EXECUTION_STATE_RETRYING
	switch {
	case !readable: // memberRow reports it
	case !isMemberOf(m, e) || !hasStateOf(m, e):
		c.fail(RuleSequence, key, "the job's sequence has no matching row at position %d", rows.Position(e))
	case isAdmitted && !ref.IsHead() && !e.CancelRequested:
		c.fail(RuleSequence, key, "the execution is in the state %s, but is not the head of its sequence", e.State)
	case isBlocked(e) && ref.IsHead() && !c.has(wakeTimer(m.WakeMs, keys.IdentityOf(e))):
		c.fail(RuleSequence, key, "the head of a sequence is blocked, and there is no timer to wake it")
	case m.Dead && (deriver{r: c.r}).isGone(new(keys.IdentityOf(e))):
		c.fail(RuleSequence, key, "the dead letter keeps its position in a sequence, but its job does not exist")
	}
}

// memberRow returns the check of the rows of sequences, in which each head precedes its followers.
func (c *checker) memberRow() func(key, value []byte) {
	var sequence keys.SequenceRef
	var lastPosition uint64
	return func(key, value []byte) {
		if gauge := rows.GaugeOf(&c.counted, key, value); gauge != nil {
			*gauge++
		}
		ref, _ := keys.ParseSequence(key)
		m := decodeMember(key, value)
		if m == nil {
			c.fail(RuleRow, key, "the row cannot be decoded")
		} else {
			c.references.add(xxhash.Sum64(key))
			if !ref.IsHead() && (ref.At(0) != sequence || m.Position < lastPosition) {
				c.fail(RuleSequence, key, "job %q is the first of its sequence, but is not stored as its head", m.JobId)
			}
		}
		sequence, lastPosition = ref.At(0), m.GetPosition()
	}
}
