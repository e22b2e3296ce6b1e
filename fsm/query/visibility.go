package query

import "github.com/carillon-scheduler/carillon/fsm/rows"

// hiddenRowsFactor is how many times its budget of rows a page may skip.
const hiddenRowsFactor = 5

// restricted is a reader for a caller that may read only some queues.
type restricted struct {
	rows.Reader
	mayRead func(queue string) bool
}

// Restrict returns a reader with which ListJobs, ListExecutions, ListUpcoming and a history in key order skip the rows of the queues
// that mayRead rejects, so that these affect neither a page nor its cursor. A page skips at most five times its budget of rows, and may
// contain such rows after that.
func Restrict(r rows.Reader, mayRead func(queue string) bool) rows.Reader {
	return restricted{r, mayRead}
}

// hiddenRows decides which rows a page treats as if they did not exist. The zero value skips none.
type hiddenRows struct {
	mayRead func(queue string) bool
	// left bounds the work. Once it is used up, hidden rows count like others, and the caller must remove them from the page.
	left int
}

func hiddenRowsOf(r rows.Reader, budget int) hiddenRows {
	reader, ok := r.(restricted)
	if !ok {
		return hiddenRows{}
	}
	return hiddenRows{reader.mayRead, hiddenRowsFactor * budget}
}

// maySkip reports whether it is worth decoding a row for skip.
func (h *hiddenRows) maySkip() bool { return h.left > 0 }

// skip reports whether a row of a queue is left out, and counts it.
func (h *hiddenRows) skip(queue string) bool {
	if !h.maySkip() || h.mayRead(queue) {
		return false
	}
	h.left--
	return true
}
