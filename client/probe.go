package client

import (
	"context"

	"connectrpc.com/connect/v2"
	"google.golang.org/protobuf/types/known/emptypb"
	"google.golang.org/protobuf/types/known/wrapperspb"

	"github.com/carillon-scheduler/carillon/client/internal/transport"
	"github.com/carillon-scheduler/carillon/internal/api/routing"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// isIsolated reports whether a response is from a node that cannot reach a majority.
func isIsolated(h *connect.Header) bool { return h.Get("Carillon-Isolated") == "true" }

// The gRPC health check's messages are encoded like Empty and Int32Value. Using those
// keeps this package from registering a second copy of that schema in the program.
const (
	healthProcedure = "/grpc.health.v1.Health/Check"
	notServing      = 2
)

func (c *Client) checkHealth(ctx context.Context, req *emptypb.Empty) (*wrapperspb.Int32Value, error) {
	status := new(wrapperspb.Int32Value)
	return status, c.rpc.CallUnary(ctx, connect.Spec{StreamType: connect.StreamTypeUnary, Procedure: healthProcedure}, req, status)
}

// check calls a node's health service. That is neither rate limited nor traced, so
// every idle worker can do it often.
func (c *Client) check(ctx context.Context, index uint32) transport.Health {
	res, failed := try(transport.WithEndpoint(ctx, c.endpoints.URLs[index]), probeTimeout, c.checkHealth, &emptypb.Empty{})
	if failed == nil && res.message.GetValue() == notServing {
		return min(transport.Degraded, healthOf(res, nil))
	}
	return healthOf(res, failed)
}

// fetchRole asks a node's health service who leads.
func (c *Client) fetchRole(ctx context.Context, index uint32) transport.Role {
	res, failed := try(transport.WithEndpoint(ctx, c.endpoints.URLs[index]), probeTimeout, c.checkHealth, &emptypb.Empty{})
	if failed != nil {
		return transport.Role{}
	}
	role := transport.Role{Hint: routing.ReadLeader(res.header)}
	if res.message.GetValue() != notServing && !isIsolated(res.header) {
		role.Home = res.header.Get(routing.HomeHeader)
	}
	return role
}

// follow acts on what a successful response from an endpoint says about the leaders and the node's health.
func (c *Client) follow(ctx context.Context, at uint32, header *connect.Header, res any) {
	hint := routing.ReadLeader(header)
	c.leader.Observe(at, hint)
	if isIsolated(header) || hasUnavailableItem(res) {
		c.monitors[at].Suspect()
		transport.SetHome(ctx, "")
		return
	}
	if !c.options.spread {
		return
	}
	c.spreader.Observe(hint)
	switch res.(type) {
	case *carillonv1.ClaimResponse, *carillonv1.ExchangeResponse:
		c.directory.Follow(ctx, header.Get(routing.HomeHeader))
	}
}

// probe examines a node before the client moves to it. It also calls the API, because a
// proxy may not pass health checks on.
func (c *Client) probe(ctx context.Context, index uint32) transport.Health {
	h := healthOf(try(transport.WithEndpoint(ctx, c.endpoints.URLs[index]), probeTimeout, c.cluster.GetClock, &carillonv1.GetClockRequest{}))
	if h < transport.Healthy {
		return h
	}
	return c.check(ctx, index)
}

func healthOf[Res any](res response[Res], failed *Error) transport.Health {
	switch {
	case failed == nil && isIsolated(res.header), failed != nil && failed.isolated:
		return transport.Isolated
	case failed != nil && failed.shouldFailOver():
		return transport.Unreachable
	}
	return transport.Healthy
}
