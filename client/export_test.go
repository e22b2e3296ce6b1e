package client

import (
	"context"

	"github.com/carillon-scheduler/carillon/client/internal/transport"
)

// SkipVersionCheck makes a new client assume that every node is new enough, so that the faults of a test hit the call under test.
func SkipVersionCheck(c *Client) {
	for i := range c.revisions {
		c.revisions[i] = transport.NewRevisionCheck(func(context.Context) (bool, error) { return true, nil })
	}
}
