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
	if spare, err := CheckCapacity(rule("new"), slices.Values(stored[1:])); err != nil || spare != 1 {
		t.Errorf("%d more fit beside all but one: %v", spare, err)
	}
	_, err := CheckCapacity(rule("new"), slices.Values(stored))
	wantError(t, err, ErrTooMany)
	_, err = CheckCapacity(rule("7"), slices.Values(stored))
	must(t, err)
}
