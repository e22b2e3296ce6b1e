package guard

import (
	"net/http"
	"testing"

	"google.golang.org/protobuf/reflect/protoregistry"

	"github.com/carillon-scheduler/carillon/internal/api/access"
	"github.com/carillon-scheduler/carillon/internal/api/callspec"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

func TestOnlyKnownResponsesPassTheFilter(t *testing.T) {
	f := filter{caller: CallerOf(t.Context())}
	if f.response(&carillonv1.Lease{}) == nil {
		t.Error("a message that the filter does not know has passed")
	}
	for _, m := range callspec.Methods() {
		kind, err := protoregistry.GlobalTypes.FindMessageByName(m.Output().FullName())
		if err != nil {
			t.Fatal(err)
		}
		res := kind.New()
		for i := range res.Descriptor().Fields().Len() {
			if field := res.Descriptor().Fields().Get(i); field.Message() != nil {
				res.Mutable(field)
			}
		}
		if err := f.response(res.Interface()); err != nil {
			t.Errorf("%s: %v", m.Name(), err)
		}
	}
}

func TestRedactionOnRequestAlsoHidesThePatternsOfDeadLetters(t *testing.T) {
	reader := &access.Principal{Name: "reader", Grants: []access.Grant{{Role: access.Viewer, Tenants: []string{"*"}, Queues: []string{"*"}, ReadPayloads: true}}}
	c := &Caller{
		Mode: access.Enforce, Principal: reader, Effective: reader, request: &http.Request{Header: http.Header{RedactHeader: {"audited"}}},
	}
	group := &carillonv1.DeadLetterGroup{Id: "0123456789abcdef", Pattern: "card declined", LastError: "card declined", LastExecutionId: "default~a~1~s~1~"}
	f := filter{caller: c}
	if err := f.response(&carillonv1.GroupDeadLettersResponse{Groups: []*carillonv1.DeadLetterGroup{group}}); err != nil {
		t.Fatal(err)
	}
	if group.Id+group.Pattern+group.LastError != "" || !group.Redacted {
		t.Errorf("the group is %v", group)
	}
}
