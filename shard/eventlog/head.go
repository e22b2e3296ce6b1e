package eventlog

import "github.com/carillon-scheduler/carillon/fsm/rows"

// head is the extent of a shard's log on one replica: the records in [trimmed, end).
type head struct {
	history, trimmed, end uint64
	// fork is the offset in the trunk at which this log branched off; see logSet.
	fork uint64
	// err is set, and the extent is not, if the shard could not be read.
	err error
}

func readHead(r rows.Reader) head {
	meta := rows.ReadMeta(r)
	return head{history: meta.History, trimmed: meta.EventTrimmed, end: meta.EventOffset, fork: meta.EventForkOffset}
}

// check returns an error if the head proves that p can never be read from. A position beyond the head proves nothing, because
// the replica may lag behind the one that issued the cursor.
func (h head) check(p position) error {
	switch {
	case h.history > p.history:
		return ErrOtherHistory
	case h.history == p.history && p.offset < h.trimmed:
		return ErrTrimmed
	}
	return nil
}

// isAfter reports whether the log has events from p on.
func (h head) isAfter(p position) bool { return h.history == p.history && h.end > p.offset }

// isBefore reports whether p lies beyond the end of the log.
func (h head) isBefore(p position) bool { return h.history < p.history || h.end < p.offset }

func (h head) isReadable() bool { return h.err == nil }
