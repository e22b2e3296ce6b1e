package node

import (
	"errors"
	"fmt"

	"github.com/carillon-scheduler/carillon/control"
)

// validateRegions checks the regions of a new cluster.
func (c *Config) validateRegions() error {
	if c.HomeRegion == "" {
		if c.StandbyRegion != "" {
			return errors.New("standby-region: needs --home-region")
		}
		return nil
	}
	if err := control.CheckRegion(c.HomeRegion); err != nil {
		return fmt.Errorf("home-region: %w", err)
	}
	if err := control.CheckRegion(c.StandbyRegion); err != nil && c.StandbyRegion != "" {
		return fmt.Errorf("standby-region: %w", err)
	}
	switch own := c.locality().Region; {
	case c.StandbyRegion == c.HomeRegion:
		return errors.New("standby-region: must differ from the home region")
	case !c.clustered():
		return errors.New("home-region: is only used in a cluster; add --peers or --join, or remove it")
	case own == "":
		return errors.New("home-region: needs this node's own region in --locality")
	case own != c.HomeRegion && len(c.Peers) > 0 && c.Peers[0].Name == c.Name:
		return fmt.Errorf("peers: the first node forms the cluster, so it must be in --home-region %s, but %s is in %s", c.HomeRegion, c.Name, own)
	}
	return nil
}
