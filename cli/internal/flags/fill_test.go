package flags

import (
	"strings"
	"testing"
	"time"

	"github.com/urfave/cli/v2"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/durationpb"

	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

func TestFillStoresOnlyTheFlagsThatAreSet(t *testing.T) {
	list := []Flag{
		String("fairness-key", ""), Int64("priority", ""), String("overlap", ""), Bool("strict-overlap", ""),
		Labels("").Sets("labels"), String("delay", "").Sets("retry.first_delay"),
	}
	for line, want := range map[string]*carillonv1.JobPatch{
		"": {},
		"--priority 0 --fairness-key= --strict-overlap=false": {Priority: new(uint32(0)), FairnessKey: new(""), StrictOverlap: new(false)},
		"--overlap skip --label a=b=c":                        {Overlap: new(carillonv1.Overlap_OVERLAP_SKIP), Labels: map[string]string{"a": "b=c"}},
		"--delay 1d":                                          {Retry: &carillonv1.RetryPolicy{FirstDelay: durationpb.New(24 * time.Hour)}},
	} {
		if got, err := filled(line, list...); err != nil || !proto.Equal(got, want) {
			t.Errorf("%q: got %v, %v; want %v", line, got, err, want)
		}
	}
}

func TestFillReportsAMisspelledFieldEvenIfItsFlagIsNotSet(t *testing.T) {
	if _, err := filled("", String("delay", "").Sets("retry.delay")); err == nil || !strings.Contains(err.Error(), "has no field delay") {
		t.Errorf("got %v", err)
	}
}

func filled(line string, list ...Flag) (*carillonv1.JobPatch, error) {
	patch := &carillonv1.JobPatch{}
	app := &cli.App{Flags: Build(list), Action: func(c *cli.Context) error { return Fill(c, patch, list) }}
	return patch, app.Run(strings.Fields("carillon " + line))
}
