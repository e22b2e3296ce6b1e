package jobs

import (
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
	"github.com/carillon-scheduler/carillon/rpc/internal/call"
)

// maxItemWarnings limits the warnings of each code in a batch's results, so that they do not dominate the response.
const maxItemWarnings = 100

// itemWarnings collects the warnings of a batch's items, by the item's index. The zero value is ready to use.
type itemWarnings struct {
	of map[int][]call.Warning
	// perCode counts the warnings of each code, so that a frequent one cannot crowd out the others.
	perCode map[string]int
}

// take moves the warnings that the call has collected to an item.
func (w *itemWarnings) take(i int, c *call.Call) {
	for _, warning := range c.Warnings {
		w.add(i, warning)
	}
	c.Warnings = c.Warnings[:0]
}

// drop removes the warnings of an item that is validated again.
func (w *itemWarnings) drop(i int) {
	for _, warning := range w.of[i] {
		w.perCode[warning.Code]--
	}
	delete(w.of, i)
}

func (w *itemWarnings) add(i int, warning call.Warning) {
	if w.of == nil {
		w.of, w.perCode = map[int][]call.Warning{}, map[string]int{}
	}
	if w.perCode[warning.Code] < maxItemWarnings {
		w.perCode[warning.Code]++
		w.of[i] = append(w.of[i], warning)
	}
}

// deliver puts the warnings of the accepted items into their results or, without details, returns them to the call, which sends
// the first of each code in its headers.
func (w *itemWarnings) deliver(c *call.Call, results []*carillonv1.BatchCreateJobsResult, withDetails bool) {
	if len(w.of) == 0 {
		return
	}
	for i, result := range results {
		switch {
		case result.GetReceipt() == nil:
		case withDetails:
			for _, warning := range w.of[i] {
				result.Warnings = append(result.Warnings, warning.Warning)
			}
		default:
			c.Warnings = append(c.Warnings, w.of[i]...)
		}
	}
}
