package client

import (
	"context"

	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// GetRegions returns the home and standby regions, the standbys' lag and the running
// switchover.
func (c *Client) GetRegions(
	ctx context.Context, req *carillonv1.GetRegionsRequest,
) (*carillonv1.GetRegionsResponse, error) {
	return unary(ctx, c, overview, c.regions.GetRegions, req)
}

// SetRegions names the home and the standby region. It needs the admin role. Call it
// before adding the standby region's nodes.
func (c *Client) SetRegions(
	ctx context.Context, req *carillonv1.SetRegionsRequest,
) (*carillonv1.SetRegionsResponse, error) {
	return unary(ctx, c, standard, c.regions.SetRegions, req)
}

// SwitchOver starts or reverses a move of the home that loses nothing, and returns
// without waiting; follow it with [Client.GetRegions]. It needs the admin role.
func (c *Client) SwitchOver(
	ctx context.Context, req *carillonv1.SwitchOverRequest,
) (*carillonv1.SwitchOverResponse, error) {
	return unary(ctx, c, standard, c.regions.SwitchOver, req)
}

// FailOver makes the standby region the home after the home is lost, and loses the writes
// that had not reached it. It needs the admin role, and a client with only addresses of
// that region. Call it repeatedly until the response reports that it is done.
func (c *Client) FailOver(
	ctx context.Context, req *carillonv1.FailOverRequest,
) (*carillonv1.FailOverResponse, error) {
	return unary(ctx, c, task, c.regions.FailOver, req)
}
