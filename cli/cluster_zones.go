package cli

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// zoneDataRows is the line of `cluster status` about time zone data. There is none if the server does not report versions.
func zoneDataRows(nodes []*carillonv1.Node) [][]string {
	names, stale := map[string][]string{}, map[string]bool{}
	for _, n := range nodes {
		if v := n.GetZoneVersion(); v != "" {
			names[v], stale[v] = append(names[v], n.GetName()), stale[v] || n.GetZoneDataStale()
		}
	}
	var parts []string
	for _, version := range slices.Sorted(maps.Keys(names)) {
		text := version
		if len(names) > 1 {
			text = fmt.Sprintf("%s on %s", version, strings.Join(names[version], ", "))
		}
		if stale[version] {
			text += " (more than a year old)"
		}
		parts = append(parts, text)
	}
	switch {
	case len(parts) == 0:
		return nil
	case len(parts) > 1:
		parts = append(parts, "give all nodes the newest: upgrade them or use serve --tzdata")
	case slices.Contains(slices.Collect(maps.Values(stale)), true):
		parts = append(parts, "upgrade or use serve --tzdata")
	}
	return [][]string{{"time zone data", strings.Join(parts, "; ")}}
}
