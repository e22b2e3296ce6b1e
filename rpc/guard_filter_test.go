package rpc

import (
	"testing"

	"github.com/carillon-scheduler/carillon/internal/callspec"

	"google.golang.org/protobuf/reflect/protoregistry"

	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

func TestOnlyKnownResponsesPassTheFilter(t *testing.T) {
	f := filter{caller: callerOf(t.Context())}
	if f.response(&carillonv1.Lease{}) == nil {
		t.Error("a message that the filter does not know has passed")
	}
	for _, m := range callspec.Methods() {
		res := must(protoregistry.GlobalTypes.FindMessageByName(m.Output().FullName())).New()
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
