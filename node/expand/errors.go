package expand

import (
	"fmt"

	"github.com/carillon-scheduler/carillon/fsm/result"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// WrongItem is the error for an expansion that the state machine rejected as invalid and not merely out of date. It means
// that the evaluator and the state machine disagree.
type WrongItem struct {
	Item    *storagev1.ExpandJob
	Refusal *result.Refusal
}

func (w *WrongItem) Error() string {
	return fmt.Sprintf("expansion of job %q of tenant %q refused: %s %s", w.Item.JobId, w.Item.Tenant, w.Refusal.Field, w.Refusal.Message)
}
