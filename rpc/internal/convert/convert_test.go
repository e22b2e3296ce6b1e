package convert

import (
	"fmt"
	"testing"

	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// Records and API number their states, kinds, outcomes and rules alike, as the translation takes for granted.
func TestEnumsAgree(t *testing.T) {
	for name, pair := range map[string][2]map[int32]string{
		"state":    {storagev1.ExecutionState_name, carillonv1.ExecutionState_name},
		"kind":     {storagev1.ExecutionKind_name, carillonv1.ExecutionKind_name},
		"outcome":  {storagev1.Outcome_name, carillonv1.Outcome_name},
		"catch-up": {storagev1.CatchUp_name, carillonv1.CatchUp_name},
		"overlap":  {storagev1.Overlap_name, carillonv1.Overlap_name},
		"when":     {storagev1.StepCondition_name, carillonv1.StepCondition_name},
		"step":     {storagev1.StepState_name, carillonv1.StepState_name},
		"entry":    {storagev1.JournalKind_name, carillonv1.JournalKind_name},
		"journal":  {storagev1.JournalState_name, carillonv1.JournalState_name},
	} {
		if fmt.Sprint(pair[0]) != fmt.Sprint(pair[1]) {
			t.Errorf("%s: records have %v, the API has %v", name, pair[0], pair[1])
		}
	}
	for number := range storagev1.JobState_name {
		if _, ok := JobStates[storagev1.JobState(number)]; !ok && number != 0 {
			t.Errorf("job state %d is not translated", number)
		}
	}
}
