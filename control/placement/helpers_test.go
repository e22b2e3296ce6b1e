package placement

import (
	"fmt"
	"reflect"
	"testing"

	"go.uber.org/goleak"

	"github.com/carillon-scheduler/carillon/control"
	"github.com/carillon-scheduler/carillon/internal/testutil/testtier"
)

func TestMain(m *testing.M) {
	testtier.Parallelism(4)
	goleak.VerifyTestMain(m)
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func equal[T any](t *testing.T, got, want T) {
	t.Helper()
	if !reflect.DeepEqual(got, want) {
		t.Fatalf("got  %+v\nwant %+v", got, want)
	}
}

func store(uuid string, boots uint64) control.Store {
	return control.Store{
		ClusterID: "c", UUID: uuid, Name: "name-" + uuid, Addr: uuid + ":7070",
		Boots: boots, BootID: fmt.Sprintf("%s-%d", uuid, boots),
	}
}
