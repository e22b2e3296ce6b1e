package guard

import (
	"strings"
	"testing"

	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/carillon-scheduler/carillon/internal/api/callspec"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

func TestEveryCallHasAnAuthorizationRule(t *testing.T) {
	for _, method := range callspec.Methods() {
		name := method.Name()
		r, err := NewRule(method)
		if err != nil || r.permission == 0 && name != "WhoAmI" && name != "GetClock" {
			t.Fatalf("%s has no authorization rule: %v", name, err)
		}
		if got := carillonv1.AuditCategory(r.category).String(); strings.Replace(got, "_CATEGORY", "", 1) != r.Facts.Audit.String() {
			t.Errorf("%s declares %s, but is recorded as %s", name, r.Facts.Audit, got)
		}
	}
}

// withInput is a method with the request of another.
type withInput struct {
	protoreflect.MethodDescriptor
	input protoreflect.MessageDescriptor
}

func (m withInput) Input() protoreflect.MessageDescriptor { return m.input }

func TestAScopeMustFitItsRequest(t *testing.T) {
	methods := carillonv1.File_carillon_v1_job_service_proto.Services().Get(0).Methods()
	if _, err := NewRule(withInput{methods.ByName("GetJobHistory"), methods.ByName("ListJobs").Input()}); err == nil {
		t.Error("SCOPE_JOB was accepted for a request without an id")
	}
}
