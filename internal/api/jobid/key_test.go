package jobid_test

import (
	"testing"

	"github.com/carillon-scheduler/carillon/internal/api/jobid"
)

func TestOnlyAnExactOrderedKeyContainsAnID(t *testing.T) {
	const id = "0123456789abcdeVWXYZ"
	if got, ok := jobid.FromKey("carillon-job-id." + id); !ok || got != id {
		t.Errorf("got %q, %t; want %q", got, ok, id)
	}
	for _, key := range []string{"", id, "carillon-job-id." + id[1:], "carillon-job-id." + id + "0", "carillon-job-id.{a}" + id[3:], "Carillon-job-id." + id} {
		if got, ok := jobid.FromKey(key); ok {
			t.Errorf("%q was taken for the key of %q", key, got)
		}
	}
}
