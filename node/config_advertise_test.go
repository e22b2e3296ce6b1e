package node

import (
	"log/slog"
	"strings"
	"testing"
)

func TestAdvertise(t *testing.T) {
	alone := func(*Config) {}
	joining := clustered(func(c *Config) { c.Peers, c.Join = nil, []string{"db1:7070"} })
	behindNAT := clustered(func(c *Config) { c.Peers[0].Addr = "db1:17070" })
	for _, tc := range []struct {
		setup              func(*Config)
		advertise          string
		address, complaint string
	}{
		{alone, "db4", "db4:7070", ""},
		{alone, "fd00::4", "[fd00::4]:7070", ""},
		{alone, "[fd00::4]", "[fd00::4]:7070", ""},
		{joining, "db4.example:17070", "db4.example:17070", ""},
		{behindNAT, "db1:17070", "db1:17070", ""},
		{behindNAT, "", "", "port 7070 does not match"},
		{behindNAT, "db1", "", "advertise: db1:7070 differs from the address of n1 in --peers, db1:17070"},
		{joining, "", "", "--advertise"},
		{joining, "localhost", "", "advertise: localhost is reachable only from this machine"},
		{alone, "0.0.0.0", "", "names no host"},
		{alone, ":7070", "", "neither a host nor host:port"},
		{alone, "https://db4", "", "neither a host nor host:port"},
		{alone, "db4,db5", "", "neither a host nor host:port"},
		{alone, "db4:0", "", "from 1 to 65535"},
		{func(c *Config) { joining(c); c.Listen = "0.0.0.0:0" }, "db4", "", "port"},
		{func(c *Config) { joining(c); c.Listen = "0.0.0.0:0" }, "db4:7070", "", "listen: port 0"},
	} {
		c := DefaultConfig()
		c.Logger, c.Listen, c.Insecure, c.Advertise = slog.New(slog.DiscardHandler), "0.0.0.0:7070", true, tc.advertise
		tc.setup(&c)
		switch err := c.Validate(); {
		case tc.complaint != "" && (err == nil || !strings.Contains(err.Error(), tc.complaint)):
			t.Errorf("%q: got %v, want an error with %q", tc.advertise, err, tc.complaint)
		case tc.complaint == "" && (err != nil || c.clusterAddr() != tc.address):
			t.Errorf("%q: got %q and %v, want %q", tc.advertise, c.clusterAddr(), err, tc.address)
		}
	}
}
