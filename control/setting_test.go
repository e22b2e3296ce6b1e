package control

import (
	"fmt"
	"slices"
	"testing"

	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

func TestTheNumberOfTombstonesIsBounded(t *testing.T) {
	rule := func(id string) Setting { return Setting{Rule: &storagev1.PauseRule{Id: id}} }
	stored := make([]Setting, maxSettingNames)
	for i := range stored {
		stored[i] = Setting{Rule: &storagev1.PauseRule{Id: fmt.Sprint(i), Version: 2, Deleted: true}}
	}
	must(t, CheckCapacity(rule("new"), slices.Values(stored[1:])))
	wantError(t, CheckCapacity(rule("new"), slices.Values(stored)), ErrTooMany)
	must(t, CheckCapacity(rule("7"), slices.Values(stored)))
}
