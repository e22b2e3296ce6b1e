package executions

import (
	"bytes"
	"cmp"
	"slices"

	"github.com/carillon-scheduler/carillon/fsm/bound"
	"github.com/carillon-scheduler/carillon/fsm/internal/txn"
	"github.com/carillon-scheduler/carillon/fsm/keys"
	"github.com/carillon-scheduler/carillon/fsm/rows"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// Logs stores the log lines of attempts.
//
// Most executions that log send a few lines once, with their completion. Those stay in the execution's row, which is written anyway.
//
// An execution with more has an index row, followed by the pages of each delivery. New lines are appended to
// the last page. A full page starts the next one, which replaces the oldest page after the head:
//
//	pages 0 1 . . 4 5 6 7 8 9 10     lines on pages 2 and 3 are gone
//
// The rows stay in place while the execution moves. When it ends or is purged, its index gets an expiry row.
type Logs struct {
	Tx     *txn.Tx
	Expiry *txn.Expiry
}

// accepts reports whether there are lines to store. A report is applied without those that break a limit,
// because logging must not fail an attempt.
func (l *Logs) accepts(lines []*storagev1.LogLine) bool {
	if len(lines) == 0 || l.Tx.Meta.Level < bound.AttemptLogLevel {
		return false
	}
	isTooLong := func(line *storagev1.LogLine) bool { return len(line.GetText()) > bound.MaxLogLineBytes }
	return !slices.ContainsFunc(lines, isTooLong) && encodedSize(lines) <= bound.MaxLogBatchBytes
}

// addLive stores lines of e's current lease. The caller writes e afterwards.
func (l *Logs) addLive(e *storagev1.Execution, lines []*storagev1.LogLine) {
	if l.accepts(lines) {
		l.add(e, &storagev1.AttemptLog{Fencing: e.Fencing, Attempt: e.Attempt}, lines)
	}
}

// addLate stores lines of a lease that has ended. e is stored at key.
func (l *Logs) addLate(key []byte, e *storagev1.Execution, fencing uint64, lines []*storagev1.LogLine) {
	i := slices.IndexFunc(e.Attempts, func(at *storagev1.Attempt) bool { return at.Fencing == fencing })
	if i < 0 || !l.accepts(lines) {
		return
	}
	hadIndex := rows.HasLogIndex(e)
	l.add(e, &storagev1.AttemptLog{Fencing: fencing, Attempt: e.Attempts[i].Number}, lines)
	if key[0] == keys.KindEnded {
		l.ExpireAt(e, keys.BucketEnd(keys.MustEnded(key).Bucket))
	}
	if !hadIndex {
		l.Tx.RewriteExecution(key, e)
	}
}

// add appends lines to the log of a delivery, which begins as empty describes it.
func (l *Logs) add(e *storagev1.Execution, empty *storagev1.AttemptLog, lines []*storagev1.LogLine) {
	if !e.HasLogs && l.Tx.Meta.Level >= bound.ShortLogLevel && encodedSize(lines) <= bound.ShortLogBytes {
		for _, line := range lines {
			if line.GetNumber() > empty.LastLine {
				empty.Lines, empty.LastLine = append(empty.Lines, line), line.Number
			}
		}
		e.ShortLog, e.HasLogs = empty, true
		return
	}
	if short := e.ShortLog; short != nil {
		e.ShortLog, e.HasLogs = nil, false
		l.addToPages(e, &storagev1.AttemptLog{Fencing: short.Fencing, Attempt: short.Attempt}, short.Lines)
	}
	l.addToPages(e, empty, lines)
}

func encodedSize(lines []*storagev1.LogLine) int { return (&storagev1.LogPage{Lines: lines}).SizeVT() }

// addToPages is add for an execution without a short log.
func (l *Logs) addToPages(e *storagev1.Execution, empty *storagev1.AttemptLog, lines []*storagev1.LogLine) {
	id := keys.IdentityOf(e)
	key, index := keys.LogIndex(&id), &storagev1.LogIndex{}
	if e.HasLogs {
		index = cmp.Or(rows.Get[storagev1.LogIndex](l.Tx, key), index)
	}
	i, exists := slices.BinarySearchFunc(index.Attempts, empty, func(a, b *storagev1.AttemptLog) int { return cmp.Compare(a.Fencing, b.Fencing) })
	if !exists {
		index.Attempts = slices.Insert(index.Attempts, i, empty)
	}
	l.appendLines(key, index.Attempts[i], lines)
	if middle := bound.MaxKeptLogs / 2; len(index.Attempts) > bound.MaxKeptLogs {
		l.removeRows(keys.LogPage(key, index.Attempts[middle].Fencing, 0), keys.LogPage(key, index.Attempts[middle].Fencing+1, 0))
		index.Attempts, index.AttemptsOmitted = slices.Delete(index.Attempts, middle, middle+1), true
	}
	l.Tx.Put(key, index)
	e.HasLogs = true
}

// appendLines writes the lines that log does not have yet, so a repeated report adds nothing.
func (l *Logs) appendLines(index []byte, log *storagev1.AttemptLog, lines []*storagev1.LogLine) {
	pageKey := func(page uint64) []byte { return keys.LogPage(index, log.Fencing, page) }
	var page []byte
	if log.LastLine != 0 {
		stored, _ := l.Tx.Get(pageKey(log.LastPage))
		page = bytes.Clone(stored)
	}
	isChanged := false
	for i, line := range lines {
		if line.GetNumber() <= log.LastLine {
			continue
		}
		if len(page) >= bound.LogPageBytes {
			if isChanged {
				l.Tx.Set(pageKey(log.LastPage), page)
			}
			if page, log.LastPage = nil, log.LastPage+1; log.LastPage >= bound.LogHeadPages+bound.LogTailPages {
				l.Tx.Delete(pageKey(log.LastPage - bound.LogTailPages))
			}
		}
		page = append(page, rows.MustEncode((&storagev1.LogPage{Lines: lines[i : i+1]}).MarshalVT())...)
		log.LastLine, isChanged = line.Number, true
	}
	if isChanged {
		l.Tx.Set(pageKey(log.LastPage), page)
	}
}

// ExpireAt schedules the removal of e's log rows, if it has any.
func (l *Logs) ExpireAt(e *storagev1.Execution, atMS int64) {
	if !rows.HasLogIndex(e) {
		return
	}
	id := keys.IdentityOf(e)
	key := keys.LogIndex(&id)
	if index := rows.Get[storagev1.LogIndex](l.Tx, key); index != nil {
		index.ExpiresMs = max(atMS, 1)
		l.Tx.Put(key, index)
		l.Expiry.Put(index.ExpiresMs, keys.ExpireLog, key[1:])
	}
}

// Sweep removes the index at key and its pages, if they expire at atMS.
func (l *Logs) Sweep(atMS int64, key []byte) {
	if index := rows.Get[storagev1.LogIndex](l.Tx, key); index != nil && index.ExpiresMs == atMS {
		// The weight makes an entry stop sweeping after MaxBatch rows of logs.
		l.Tx.Searched += l.removeRows(key, keys.PrefixEnd(key)) * (bound.MaxFindRows / bound.MaxBatch)
	}
}

// removeRows deletes the few rows in a range one by one, because many range deletions slow down the
// storage engine's reads. It returns their number.
func (l *Logs) removeRows(start, end []byte) int {
	var found [][]byte
	l.Tx.Scan(start, end, func(key, _ []byte) bool {
		found = append(found, bytes.Clone(key))
		return true
	})
	for _, key := range found {
		l.Tx.Delete(key)
	}
	return len(found)
}
