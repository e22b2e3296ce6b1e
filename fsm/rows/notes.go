package rows

import (
	"slices"

	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// AddNotes adds notes to sum, which may be nil, and returns it. The sum has one note of each kind, with the first one's detail.
func AddNotes(sum *storagev1.RequeueNotes, notes ...*storagev1.RequeueNote) *storagev1.RequeueNotes {
	for _, note := range notes {
		if i := slices.IndexFunc(sum.GetNotes(), func(n *storagev1.RequeueNote) bool { return n.Kind == note.Kind }); i >= 0 {
			sum.Notes[i].Count += note.Count
		} else {
			sum = &storagev1.RequeueNotes{Notes: append(sum.GetNotes(), note.CloneVT())}
		}
	}
	return sum
}
