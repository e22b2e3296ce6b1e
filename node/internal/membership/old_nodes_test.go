package membership

import (
	"context"
	"log/slog"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/carillon-scheduler/carillon/control"
	"github.com/carillon-scheduler/carillon/fsm/bound"
	clusterv1 "github.com/carillon-scheduler/carillon/proto/carillon/cluster/v1"
)

const stopAllNodes = "stop all nodes, and then start them with the new binary"

func TestOnlyReleasesWithoutARollingUpgradeAreRefused(t *testing.T) {
	for version, isOld := range map[string]bool{
		"dev": true, "f588012": true, "1dfba2b0-dirty": true, "v0.0.0-20261201120000-f588012a1b2c+dirty": true,
		"0.5.0-dev": false, "0.5.0-dev+41452476a1b2": false, "0.5.0": false, "acme-7": false, "": false,
	} {
		err := refuseOldNode(&clusterv1.ProbeResponse{Name: "n2", Version: version})
		if (err != nil) != isOld {
			t.Errorf("version %q: %v", version, err)
		}
		if err := refuseOldNode(&clusterv1.ProbeResponse{Version: version, Level: bound.MaxLevel}); err != nil {
			t.Errorf("a current build that reports %q: %v", version, err)
		}
	}
}

func TestOneOldPeerStopsAStart(t *testing.T) {
	s := survey{own: []peerReport{
		{res: &clusterv1.ProbeResponse{Name: "n2", Level: bound.MaxLevel}}, {res: &clusterv1.ProbeResponse{Name: "n3", Version: "f588012"}},
	}}
	err := new(DiskGuard).checkSurvey(s)
	if err == nil || !strings.Contains(err.Error(), "node n3") || !strings.Contains(err.Error(), stopAllNodes) {
		t.Errorf("got %v", err)
	}
}

// changingPlane has a store that changes at a given time.
type changingPlane struct {
	control.Plane
	before, after control.StoreRecord
	at            time.Time
}

func (p changingPlane) Stores(context.Context) ([]control.StoreRecord, error) {
	if time.Now().Before(p.at) {
		return []control.StoreRecord{p.before}, nil
	}
	return []control.StoreRecord{p.after}, nil
}

func TestAStartWaitsUntilAnOldNodeHasStoppedOrIsUpgraded(t *testing.T) {
	old := control.StoreRecord{Name: "n3", NodeID: 3, Level: bound.BaseLevel - 1, Live: true}
	stopped, upgraded := old, old
	stopped.Live, upgraded.Level = false, bound.BaseLevel
	for _, after := range []control.StoreRecord{stopped, upgraded} {
		synctest.Test(t, func(t *testing.T) {
			var reason string
			plane := changingPlane{before: old, after: after, at: time.Now().Add(time.Minute)}
			m := &Member{plane: plane, deps: Deps{WaitFor: func(r string) { reason = r }}, logger: slog.New(slog.DiscardHandler)}
			ctx, cancel := context.WithTimeout(t.Context(), time.Hour)
			defer cancel()
			if err := m.awaitOldNodes(ctx); err != nil || time.Now().Before(plane.at) || !strings.Contains(reason, stopAllNodes) {
				t.Errorf("until %+v: returned %v with %v left, after waiting for %q", after, err, time.Until(plane.at), reason)
			}
		})
	}
}
