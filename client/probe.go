package client

import (
	"context"
	"net/http"
	"sync"
	"time"

	"connectrpc.com/connect"
	"google.golang.org/protobuf/types/known/emptypb"
	"google.golang.org/protobuf/types/known/wrapperspb"

	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// health is the result of probing a node. Greater is better.
type health int

const (
	unreachable health = iota
	// isolated means that the node reports that it cannot reach a majority.
	isolated
	// degraded means that the node cannot serve some shards, which may be true of every
	// node. It is all that an isolated node of an older release reveals.
	degraded
	healthy
)

// isIsolated reports whether a response is from a node that cannot reach a majority.
func isIsolated(h http.Header) bool { return h.Get("Carillon-Isolated") == "true" }

// The gRPC health check's messages are encoded like Empty and Int32Value. Using those
// keeps this package from registering a second copy of that schema in the program.
const (
	healthProcedure = "/grpc.health.v1.Health/Check"
	notServing      = 2
)

// prober measures the health of nodes. It is safe for concurrent use.
type prober struct {
	endpoints   *endpoints
	getClock    method[carillonv1.GetClockRequest, carillonv1.GetClockResponse]
	checkHealth method[emptypb.Empty, wrapperspb.Int32Value]
}

// check calls a node's health service. That is neither rate limited nor traced, so
// every idle worker can do it often.
func (p prober) check(ctx context.Context, index uint32) health {
	res, err := try(withEndpoint(ctx, p.endpoints.urls[index]), probeTimeout, p.checkHealth, &emptypb.Empty{})
	if err == nil && res.Msg.GetValue() == notServing {
		return min(degraded, healthOf(res, nil))
	}
	return healthOf(res, err)
}

// probe examines a node before the client moves to it. It also calls the API, because a
// proxy may not pass health checks on.
func (p prober) probe(ctx context.Context, index uint32) health {
	h := healthOf(try(withEndpoint(ctx, p.endpoints.urls[index]), probeTimeout, p.getClock, &carillonv1.GetClockRequest{}))
	if h < healthy {
		return h
	}
	return p.check(ctx, index)
}

func healthOf[Res any](res *connect.Response[Res], err error) health {
	switch {
	case err == nil && isIsolated(res.Header()), err != nil && newError(err).isolated:
		return isolated
	case err != nil && newError(err).shouldFailOver():
		return unreachable
	}
	return healthy
}

// best probes the nodes other than from, and returns the healthiest. Among equals it
// takes the next in order, so that repeated moves visit them all.
func (p prober) best(ctx context.Context, from uint32) (index uint32, h health) {
	ctx, cancel := context.WithCancel(ctx)
	var probes sync.WaitGroup
	defer probes.Wait()
	defer cancel()
	others := p.endpoints.after(from)
	results := make([]chan health, len(others))
	for i, other := range others {
		results[i] = make(chan health, 1)
		probes.Go(func() { results[i] <- p.probe(ctx, other) })
	}
	for i := 0; i < len(others) && h < healthy; i++ {
		if got := <-results[i]; got > h {
			index, h = others[i], got
		}
	}
	return index, h
}

// returnToPrimary switches back to the first endpoint if that is healthy.
func (p prober) returnToPrimary(ctx context.Context) {
	if p.probe(ctx, 0) == healthy {
		p.endpoints.goBack(time.Now())
	}
}
