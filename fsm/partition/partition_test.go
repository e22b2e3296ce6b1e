package partition

import (
	"bytes"
	"strings"
	"testing"

	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/carillon-scheduler/carillon/fsm/rows"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

func TestPartitionSumsEveryLifetimeCounter(t *testing.T) {
	one, sum := &storagev1.Meta{}, &storagev1.Meta{}
	fields := one.ProtoReflect().Descriptor().Fields()
	for i := range fields.Len() {
		if f := fields.Get(i); strings.HasSuffix(string(f.Name()), "_total") {
			one.ProtoReflect().Set(f, protoreflect.ValueOfUint64(uint64(i)))
		}
	}
	if addLifetimeCounters(sum, one); !bytes.Equal(rows.MustEncode(sum.MarshalVT()), rows.MustEncode(one.MarshalVT())) {
		t.Errorf("the sum is %v, want %v", sum, one)
	}
}
