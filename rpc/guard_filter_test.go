package rpc

import (
	"testing"

	"google.golang.org/protobuf/reflect/protoregistry"

	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

func TestOnlyKnownResponsesPassTheFilter(t *testing.T) {
	f := filter{call: callOf(t.Context())}
	if f.response(&carillonv1.Lease{}) == nil {
		t.Error("a message that the filter does not know has passed")
	}
	for procedure, m := range newGuardedScene(t).handler.(*server).procedures {
		res := must(protoregistry.GlobalTypes.FindMessageByName(m.schema.Output().FullName())).New()
		for i := range res.Descriptor().Fields().Len() {
			if field := res.Descriptor().Fields().Get(i); field.Message() != nil {
				res.Mutable(field)
			}
		}
		if err := f.response(res.Interface()); err != nil {
			t.Errorf("%s: %v", procedure, err)
		}
	}
}
