package placement

import (
	"context"
	"log/slog"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/carillon-scheduler/carillon/control"
)

func TestTheControllerFollowsTheHome(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m, controllers := control.NewMemory(), map[string]*Controller{}
		ctx, cancel := context.WithCancel(t.Context())
		var running sync.WaitGroup
		defer running.Wait()
		defer cancel()
		for _, region := range []string{"us", "eu"} {
			p, s := m.Plane(), store(region, 1)
			s.Name, s.Locality = region, control.Locality{Region: region}
			_, err := p.Register(ctx, s)
			must(t, err)
			c := NewController(ControllerConfig{
				Plane: p, Members: func() control.Membership { return &fakeMembers{} },
				Locality: s.Locality, Logger: slog.New(slog.DiscardHandler),
			})
			controllers[region] = c
			running.Go(func() { _ = c.Run(ctx) }) // it returns only nil
			synctest.Wait()
		}
		equal(t, controllers["us"].Active(), true)
		for _, home := range []string{"eu", "us", "eu"} {
			r, err := control.GetRegions(ctx, m.Plane())
			must(t, err)
			r.Home = home
			must(t, control.PutRegions(ctx, m.Plane(), r))
			time.Sleep(time.Second)
			for region, c := range controllers {
				equal(t, c.Active(), region == home)
			}
		}
	})
}
