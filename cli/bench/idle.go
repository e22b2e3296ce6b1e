package bench

import (
	"context"
	"fmt"
	"time"
)

// runIdle measures an idle server that is empty or holds n jobs due in a day. CPU use is the average per node.
func runIdle(ctx context.Context, s *session) ([]Result, error) {
	if s.n > 0 {
		c := &creates{plan: s.plan(s.n, at(time.Now().Add(farAhead))), print: &s.print}
		if err := createBatches(ctx, s.producers, c); err != nil {
			return nil, err
		}
	}
	if err := wait(ctx, s.waits.idle); err != nil {
		return nil, err
	}
	p, err := s.measure(ctx, func() error { return wait(ctx, s.span) })
	if err != nil {
		return nil, err
	}
	if p.from.serverCPU == nil || p.to.serverCPU == nil {
		return nil, fmt.Errorf("measure idle CPU: the server's CPU time can neither be read from /proc nor from its metrics")
	}
	r := s.result(s.n)
	r.CPUPercent = ratio(100*float64(*p.to.serverCPU-*p.from.serverCPU), float64(p.elapsed())*float64(max(1, len(s.endpoints.admin.bases))))
	r.ServerRSSMB = megabytes(p.to.rssBytes)
	return []Result{r}, nil
}
