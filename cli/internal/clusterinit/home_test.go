//go:build unix

package clusterinit

import (
	"testing"

	"github.com/carillon-scheduler/carillon/cli/internal/exit"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

func TestANewNodeJoinsTheCurrentHome(t *testing.T) {
	machines := startMachines(t)
	// The new nodes are removed again before any run could contact them.
	const both = "--remove a --remove b --node a=127.0.0.1:1 --standby b=127.0.0.1:2"
	expectRegions := func(a, b string) {
		t.Helper()
		wantSetting(t, "a/carillon.yaml", "locality", "region="+a)
		wantSetting(t, "b/carillon.yaml", "locality", "region="+b)
		initialize(t, "--remove a --remove b", exit.OK, "")
	}
	initialize(t, both, exit.OK, "no node has reported the current home")
	expectRegions("eu", "us")

	// The old home is only cut off from the new one.
	machines[0].regions.Store(&carillonv1.Regions{Home: "eu", Standby: "us", Epoch: 1})
	machines[3].regions.Store(&carillonv1.Regions{Home: "us", Standby: "eu", Epoch: 2})
	initialize(t, both, exit.OK, "")
	expectRegions("us", "eu")

	for _, m := range machines {
		m.write(tokenFile, "retired")
		m.restart()
	}
	initialize(t, both, exit.Usage, "add region=eu or region=us")
	initialize(t, "--node a=127.0.0.1:1,region=us --node b=127.0.0.1:2,region=eu", exit.OK, "")
	initialize(t, "--node a=127.0.0.1:3", exit.OK, "")
	initialize(t, "--node a=127.0.0.1:3,region=eu", exit.Usage, "cannot change its region")
	initialize(t, "--node c=127.0.0.1:4,region=asia", exit.Usage, "is neither --region nor --standby-region")
	expectRegions("us", "eu")
}
