package userinput

import (
	"strings"
	"testing"

	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

func TestARepeatedShorthandDoesNotMultiplyTheZone(t *testing.T) {
	body := `{"schedule":{"zone":"` + strings.Repeat("a", 10_000) + `"` + strings.Repeat(`,"cron":""`, 1000) + `}}`
	doc, err := Canonical([]byte(body), (&carillonv1.JobSpec{}).ProtoReflect().Descriptor())
	if err != nil || len(doc.JSON) > 2*len(body) {
		t.Errorf("%d bytes became %d (%v)", len(body), len(doc.JSON), err)
	}
}
