package reads

import (
	"context"
	"encoding/base64"
	"encoding/binary"

	"github.com/carillon-scheduler/carillon/fsm/keys"
	"github.com/carillon-scheduler/carillon/fsm/query"
	"github.com/carillon-scheduler/carillon/fsm/rows"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
	"github.com/carillon-scheduler/carillon/shard"
)

// Logs is a part of an execution's logs.
type Logs struct {
	Execution *storagev1.Execution
	// Attempts has the selected deliveries in order, including those without new lines.
	Attempts        []AttemptLines
	AttemptsOmitted bool
}

// AttemptLines holds the lines of one delivery whose numbers exceed After.
type AttemptLines struct {
	*storagev1.AttemptLog
	After uint64
	Lines []*storagev1.LogLine
}

// GetLogs returns the lines after cursor, of one attempt or, if that is 0, of all.
func GetLogs(ctx context.Context, s shard.Source, id keys.Identity, attempt uint32, cursor LogCursor, stale bool) (Logs, error) {
	return OfJob(ctx, s, jobOf(id), stale, func(r rows.Reader) (Logs, error) {
		found, err := findExecution(r, id, false)
		if err != nil {
			return Logs{}, err
		}
		if !found.Row.HasLogs {
			return Logs{Execution: found.Row}, nil
		}
		index := query.ReadLogIndex(r, id)
		logs := Logs{Execution: found.Row, AttemptsOmitted: index.GetAttemptsOmitted()}
		for _, log := range index.GetAttempts() {
			if after := cursor[log.Fencing]; attempt == 0 || log.Attempt == attempt {
				logs.Attempts = append(logs.Attempts, AttemptLines{log, after, query.ReadLogLines(r, id, log, after)})
			}
		}
		return logs, nil
	})
}

// LogCursor holds the last line that a reader has seen of each delivery, by fencing number. One position would not do, because
// a worker whose attempt has timed out adds lines while the next attempt runs.
type LogCursor map[uint64]uint64

// maxLogCursor is ample for the deliveries that an execution keeps.
const maxLogCursor = 512

// Cursor returns the encoded position after all lines of l.
func (l *Logs) Cursor() string {
	var b []byte
	for _, a := range l.Attempts {
		b = binary.AppendUvarint(binary.AppendUvarint(b, a.Fencing), max(a.LastLine, a.After)) // a stale read may be behind
	}
	return base64.RawURLEncoding.EncodeToString(b)
}

// ParseLogCursor is the inverse of Logs.Cursor.
func ParseLogCursor(text string) (cursor LogCursor, ok bool) {
	b, err := base64.RawURLEncoding.DecodeString(text)
	if err != nil || len(text) > maxLogCursor {
		return nil, false
	}
	for cursor = (LogCursor{}); len(b) > 0; {
		fencing, n := binary.Uvarint(b)
		line, m := binary.Uvarint(b[max(n, 0):])
		if n <= 0 || m <= 0 {
			return nil, false
		}
		cursor[fencing], b = line, b[n+m:]
	}
	return cursor, true
}
