package queues

import (
	"flag"
	"strings"
	"testing"
	"time"

	"github.com/urfave/cli/v2"
	"go.uber.org/goleak"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/carillon-scheduler/carillon/cli/internal/cmd"
	"github.com/carillon-scheduler/carillon/cli/internal/output"
	"github.com/carillon-scheduler/carillon/client/clienttest"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

func TestTheAgeOfAnOldCountIsShown(t *testing.T) {
	s := clienttest.Start(t)
	for age, want := range map[time.Duration]string{
		staleCountAge - time.Millisecond: "",
		2 * time.Second:                  "The counts are up to 2s old. Use --count-all for current counts.\n",
	} {
		var errs strings.Builder
		var notes countNotes
		notes.see(&carillonv1.QueueBacklog{CountTime: timestamppb.New(s.Now().Add(-age))})
		c := &cmd.Call{Context: cli.NewContext(nil, flag.NewFlagSet("", flag.ContinueOnError), nil), Client: s.Client(), Print: &output.Printer{Notices: output.Notices{Err: &errs}}}
		if err := printCountNotes(t.Context(), c, notes); err != nil || errs.String() != want {
			t.Errorf("age %v: got %q, %v", age, errs.String(), err)
		}
	}
}

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }
