package query

import (
	"slices"

	"github.com/carillon-scheduler/carillon/fsm/keys"
	"github.com/carillon-scheduler/carillon/fsm/rows"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// ReadLogIndex returns the list of an execution's attempt logs, or nil if it has none.
func ReadLogIndex(r rows.Reader, id keys.Identity) *storagev1.LogIndex {
	e, _, _ := Find(r, id.String())
	if short := e.GetShortLog(); short != nil {
		return &storagev1.LogIndex{Attempts: []*storagev1.AttemptLog{short}}
	}
	return rows.Get[storagev1.LogIndex](r, keys.LogIndex(&id))
}

// ReadLogLines returns the stored lines of a log in the index whose numbers exceed after, in order.
func ReadLogLines(r rows.Reader, id keys.Identity, log *storagev1.AttemptLog, after uint64) (lines []*storagev1.LogLine) {
	if log.LastLine <= after {
		return nil
	}
	if log.Lines != nil {
		return slices.DeleteFunc(slices.Clone(log.Lines), func(line *storagev1.LogLine) bool { return line.Number <= after })
	}
	index := keys.LogIndex(&id)
	r.Scan(keys.LogPage(index, log.Fencing, 0), keys.LogPage(index, log.Fencing, log.LastPage+1), func(key, value []byte) bool {
		page := &storagev1.LogPage{}
		rows.MustDecode(key, value, page.UnmarshalVT)
		for _, line := range page.Lines {
			if line.Number > after {
				lines, after = append(lines, line), line.Number
			}
		}
		return true
	})
	return lines
}
