package membership

import (
	"testing"

	"golang.org/x/sync/errgroup"

	"github.com/carillon-scheduler/carillon/control"
	"github.com/carillon-scheduler/carillon/node/internal/datadir"
)

// Another node may request this node's status, which includes its ID, while it registers.
func TestIdentityCanBeReadDuringRegistration(t *testing.T) {
	dir, err := datadir.Open(t.TempDir(), "n1")
	if err != nil {
		t.Fatal(err)
	}
	defer dir.Close()
	m := &Member{cfg: Config{Name: "n1", Address: "n1:7400"}, guard: &DiskGuard{}, dir: dir, plane: control.NewMemory().Plane()}
	g, ctx := errgroup.WithContext(t.Context())
	g.Go(func() error { return m.register(ctx) })
	g.Go(func() error {
		for m.NodeID() == 0 && ctx.Err() == nil {
			_ = dir.Ident() // the status reads this too
		}
		return ctx.Err()
	})
	if err := g.Wait(); err != nil {
		t.Fatal(err)
	}
}
