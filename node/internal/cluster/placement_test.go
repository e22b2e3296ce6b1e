package cluster

import (
	"errors"
	"fmt"
	"testing"

	"github.com/carillon-scheduler/carillon/node/control"
)

// An unavailable control plane does not hide other errors that occur at the same time.
func TestUnavailableControlPlaneHidesNoOtherError(t *testing.T) {
	broken, unavailable := errors.New("disk"), fmt.Errorf("list stores: %w", control.ErrUnavailable)
	for _, c := range []struct {
		errs []error
		want error
	}{
		{[]error{nil, nil}, nil},
		{[]error{unavailable, nil, unavailable}, nil},
		{[]error{unavailable, broken, unavailable}, broken},
	} {
		if got := exceptUnavailable(c.errs); !errors.Is(got, c.want) || errors.Is(got, control.ErrUnavailable) {
			t.Errorf("got %v, want %v", got, c.want)
		}
	}
}
