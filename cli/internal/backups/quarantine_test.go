package backups

import (
	"strings"
	"testing"

	"github.com/carillon-scheduler/carillon/cli/internal/cmd"
	"github.com/carillon-scheduler/carillon/cli/internal/output"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

func TestThePreviewWarnsOfLostSignalsIfExecutionsAreSuspended(t *testing.T) {
	q := &carillonv1.Quarantine{State: carillonv1.QuarantineState_QUARANTINE_STATE_QUARANTINED}
	for n := range uint64(2) {
		var out, errs strings.Builder
		c := &cmd.Call{Print: &output.Printer{Out: &out, Notices: output.Notices{Err: &errs}}}
		err := showQuarantine(c, &carillonv1.GetQuarantineResponse{Quarantine: q, Suspended: n})
		if err != nil || strings.Contains(out.String(), "suspended") != (n > 0) || strings.Contains(errs.String(), "send those again") != (n > 0) {
			t.Errorf("with %d suspended: %v\n%s%s", n, err, &out, &errs)
		}
	}
}
