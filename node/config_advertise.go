package node

import (
	"fmt"
	"net"
	"strings"

	"github.com/carillon-scheduler/carillon/internal/base/httpserver"
	"github.com/carillon-scheduler/carillon/node/internal/membership"
)

// advertised returns the address at which others reach a node that listens at the given host:port.
func (c *Config) advertised(listening string) string {
	if c.Advertise == "" {
		return listening
	}
	if _, _, err := net.SplitHostPort(c.Advertise); err == nil {
		return c.Advertise
	}
	_, port, _ := net.SplitHostPort(listening) // Validate has checked it
	return net.JoinHostPort(strings.Trim(c.Advertise, "[]"), port)
}

// validateAdvertise checks the form of Advertise, and that it agrees with the node's entry in Peers.
func (c *Config) validateAdvertise() error {
	if c.Advertise == "" {
		return nil
	}
	addr := c.advertised(":1") // the real port may be 0 until the node listens
	host, _, err := net.SplitHostPort(addr)
	if err != nil || strings.Contains(addr, "/") || httpserver.CheckHost(host) != nil {
		return fmt.Errorf("advertise: %q is neither a host nor host:port", c.Advertise)
	}
	if net.ParseIP(host).IsUnspecified() {
		return fmt.Errorf("advertise: %q names no host that others could reach", c.Advertise)
	}
	if err := membership.CheckAddress(addr); err != nil {
		return fmt.Errorf("advertise: %w", err)
	}
	if own := c.advertised(c.Listen); own != c.clusterAddr() {
		return fmt.Errorf("advertise: %s differs from the address of %s in --peers, %s", own, c.Name, c.clusterAddr())
	}
	return nil
}

func hasLoopbackHost(addr string) bool {
	host, _, err := net.SplitHostPort(addr)
	return err == nil && isLoopback(host)
}
