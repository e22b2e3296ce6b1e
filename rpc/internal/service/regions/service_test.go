package regions

import (
	"context"
	"errors"
	"testing"

	"github.com/carillon-scheduler/carillon/internal/server/backend"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// cluster has a state machine level, and remembers its regions.
type cluster struct {
	backend.RegionOperator
	level   uint32
	regions *carillonv1.Regions
}

var errLowLevel = errors.New("level not reached")

func (c *cluster) Regions() *carillonv1.Regions { return c.regions }

func (c *cluster) SetRegions(_ context.Context, home, standby string) error {
	c.regions = &carillonv1.Regions{Home: home, Standby: standby}
	return nil
}

func (c *cluster) requireLevel(_ context.Context, level uint32, _ string) error {
	if c.level < level {
		return errLowLevel
	}
	return nil
}

func TestRegionsCannotBeSetWhileARollbackIsPossible(t *testing.T) {
	c, req := &cluster{level: 2}, &carillonv1.SetRegionsRequest{Home: "eu", Standby: "us"}
	s := &Service{Reporter: c, Operator: c, RequireLevel: c.requireLevel}
	if _, err := s.SetRegions(t.Context(), req); !errors.Is(err, errLowLevel) || c.regions != nil {
		t.Fatalf("at level 2: regions %v, error %v", c.regions, err)
	}
	c.level = 3
	if res, err := s.SetRegions(t.Context(), req); err != nil || res.Regions.GetHome() != "eu" {
		t.Fatalf("at level 3: response %v, error %v", res, err)
	}
}
