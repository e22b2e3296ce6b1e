package cluster

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"testing"

	"github.com/carillon-scheduler/carillon/control"
	"github.com/carillon-scheduler/carillon/node/internal/hosted"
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

// stubPlane has no shards. Its watch of the stores fails with watchErr, if that is set, and it is unavailable if it has no stores.
type stubPlane struct {
	control.Plane
	stores   []control.StoreRecord
	watchErr error
}

func untilDone(ctx context.Context) error {
	<-ctx.Done()
	return ctx.Err()
}

func (stubPlane) WatchShards(ctx context.Context, _ func(control.Shard)) error { return untilDone(ctx) }

func (stubPlane) WatchActual(ctx context.Context, _ func(control.Actual)) error {
	return untilDone(ctx)
}

func (p stubPlane) WatchStores(ctx context.Context, changed func()) error {
	if p.watchErr != nil {
		return p.watchErr
	}
	changed()
	return untilDone(ctx)
}

func (p stubPlane) Stores(context.Context) ([]control.StoreRecord, error) {
	if len(p.stores) == 0 {
		return nil, control.ErrUnavailable
	}
	return p.stores, nil
}

func TestPlacementReportsAFailureButNotARemovalOrAShutdown(t *testing.T) {
	run := func(ctx context.Context, plane stubPlane) error {
		return NewPlacement(&hosted.Shards{Store: "a"}, nil, plane, slog.New(slog.DiscardHandler), nil).Run(ctx)
	}
	broken := errors.New("broken watch")
	if err := run(t.Context(), stubPlane{watchErr: broken}); !errors.Is(err, broken) {
		t.Errorf("after a failed watch: got %v, want %v", err, broken)
	}
	var gone control.StoreRecord
	gone.UUID, gone.State = "a", control.StoreGone
	if err := run(t.Context(), stubPlane{stores: []control.StoreRecord{gone}}); err != nil {
		t.Errorf("after the store's removal: %v", err)
	}
	stopped, stop := context.WithCancel(t.Context())
	stop()
	if err := run(stopped, stubPlane{}); err != nil {
		t.Errorf("after a shutdown: %v", err)
	}
}
