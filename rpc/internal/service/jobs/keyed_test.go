package jobs

import (
	"testing"

	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// A pending job is found by its id, so a later version must derive the same one.
func TestKeyPrefixesNeverChange(t *testing.T) {
	template := &storagev1.Template{Queue: "q"}
	got := keyPrefix(&storagev1.CreateJob{UniqueKey: "k", Template: template}) + " " +
		keyPrefix(&storagev1.CreateJob{DebounceKey: "a b", Template: template})
	if want := "{k}4B0oNDgRNRuF- {cKEyFTiiwRcYalcS}rq940zrnOmV7-"; got != want {
		t.Errorf("got %q, want %q", got, want)
	}
}
