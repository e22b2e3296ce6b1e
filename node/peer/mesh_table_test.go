package peer

import (
	"fmt"
	"slices"
	"strings"
	"testing"
)

// meshNetwork runs the table of node "a". Its links are given as pairs of letters.
type meshNetwork struct {
	PathTable
	peers, links string
	probes       int
}

func newNetwork(peers, links string) *meshNetwork {
	n := &meshNetwork{peers: peers, links: links}
	for _, peer := range peers {
		n.Reached(string(peer))
	}
	return n
}

func (n *meshNetwork) works(addr string, path Path) bool {
	from := "a"
	for _, to := range append(slices.Clone(path), addr) {
		if !strings.Contains(n.links, from+to) && !strings.Contains(n.links, to+from) {
			return false
		}
		from = to
	}
	return true
}

// run ticks, doubts every broken path as the transport would, and returns the changes.
func (n *meshNetwork) run(ticks int) (changes []PathChange) {
	for range ticks {
		for _, peer := range n.peers {
			if addr := string(peer); !n.works(addr, n.Path(addr)) {
				n.Doubt(addr)
			}
		}
		for _, p := range n.Tick() {
			n.probes++
			if change := n.Probed(p, n.works(p.Addr, p.Path)); change != PathUnchanged {
				changes = append(changes, change)
			}
		}
	}
	return changes
}

func (n *meshNetwork) expect(t *testing.T, ticks int, path string, changes ...PathChange) {
	t.Helper()
	if got := n.run(ticks); !slices.Equal(got, changes) || strings.Join(n.Path("b"), "") != path {
		t.Fatalf("changes %v and path %v, want %v and %q", got, n.Path("b"), changes, path)
	}
}

func TestACutLinkIsRelayedUntilItHeals(t *testing.T) {
	n := newNetwork("bc", "ac cb")
	n.expect(t, probesToSwitch, "")
	n.expect(t, 1, "c", PathRerouted)
	n.links += " ab"
	n.expect(t, (probesToReturn-1)*slowTicks, "c")
	n.expect(t, slowTicks, "", PathHealed)
	if n.Busy() {
		t.Error("the table still needs ticks")
	}
}

func TestAFlappingLinkStaysUnused(t *testing.T) {
	n := newNetwork("bc", "ac cb")
	n.expect(t, 10, "c", PathRerouted)
	for range 5 {
		n.links = "ac cb ab"
		n.expect(t, (probesToReturn-1)*slowTicks, "c")
		n.links = "ac cb"
		n.expect(t, slowTicks, "c")
	}
}

func TestAFailedRelayIsReplaced(t *testing.T) {
	n := newNetwork("bcd", "ac ad cb")
	n.expect(t, 10, "c", PathRerouted)
	n.links = "ac ad db"
	n.expect(t, 10, "d", PathRerouted)
	n.links = "ac ad ab"
	n.expect(t, 10, "", PathRerouted)
}

func TestARelayedNodeThatGoesDownIsRetriedDirectly(t *testing.T) {
	n := newNetwork("bc", "ac cb")
	n.expect(t, 10, "c", PathRerouted)
	n.links = "ac"
	n.expect(t, lostTicks+slowTicks, "", PathLost)
}

func TestAPathHasAtMostThreeRelays(t *testing.T) {
	n := newNetwork("bcdef", "ab bc cd de ef")
	n.run(100)
	if got := fmt.Sprint(n.Path("e"), n.Path("f")); got != "[b c d] []" {
		t.Errorf("the paths to e and f are %s", got)
	}
}

func TestTheOnlyUsableRelayOfALargeClusterIsFound(t *testing.T) {
	n := newNetwork("bcdefghijk", "ac ad ae af ag ah ai aj ak kb")
	n.expect(t, 20, "k", PathRerouted)
}

func TestANodeThatIsDownCostsFewProbes(t *testing.T) {
	n := newNetwork("bcdefghijk", "ac ad ae af ag ah ai aj ak")
	n.expect(t, 100, "", PathLost)
	n.probes = 0
	if n.expect(t, slowTicks, ""); n.probes != 1+alternativesPerRound {
		t.Errorf("%d probes in a second", n.probes)
	}
	n.peers = ""
	if n.run(abandonTicks + 1); n.Busy() {
		t.Error("the search continues although nothing connects to the node")
	}
}

func TestAPeerThatResumesKeepsItsDirectPath(t *testing.T) {
	n := newNetwork("bc", "")
	var waiting []pathProbe
	for range 15 {
		n.Doubt("b")
		waiting = append(waiting, n.Tick()...)
	}
	if len(waiting) != 2 {
		t.Errorf("%d probes are waiting, want one for each path", len(waiting))
	}
	// In the worst case it responds to the relayed probe first.
	slices.SortStableFunc(waiting, func(a, b pathProbe) int { return len(b.Path) - len(a.Path) })
	for _, p := range waiting {
		if change := n.Probed(p, true); change != PathUnchanged {
			t.Fatalf("the probe on %v caused change %d", p.Path, change)
		}
	}
}
