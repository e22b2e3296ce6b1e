package control

import (
	"fmt"
	"regexp"
	"strings"
)

// maxLocalityName is the maximum length of a region's or zone's name, which is that of a Kubernetes label value.
const maxLocalityName = 63

var localityName = regexp.MustCompile(`^[A-Za-z0-9._-]+$`)

// Locality says where a node runs. Nodes with equal localities are in the same zone, and may all fail at once. The zero
// value means that the location is unknown: such a node shares a zone with no other.
type Locality struct {
	Region, Zone string
}

// ParseLocality parses "region=NAME,zone=NAME". Either part may be left out, and the empty string is the zero Locality.
func ParseLocality(text string) (Locality, error) {
	var l Locality
	if text == "" {
		return l, nil
	}
	fields := map[string]*string{"region": &l.Region, "zone": &l.Zone}
	for part := range strings.SplitSeq(text, ",") {
		key, name, hasName := strings.Cut(strings.TrimSpace(part), "=")
		field, known := fields[key]
		switch {
		case !hasName || !known:
			return Locality{}, fmt.Errorf("%q is neither region=NAME nor zone=NAME; an example is region=eu-west,zone=eu-west-1a", part)
		case *field != "":
			return Locality{}, fmt.Errorf("the %s is given twice", key)
		}
		if err := checkLocalityName(key, name); err != nil {
			return Locality{}, err
		}
		*field = name
	}
	return l, nil
}

// CheckRegion returns an error unless name can be the region of a Locality.
func CheckRegion(name string) error { return checkLocalityName("region", name) }

func checkLocalityName(key, name string) error {
	if len(name) > maxLocalityName || !localityName.MatchString(name) {
		return fmt.Errorf("the %s %q must have 1 to %d letters, digits, dots, hyphens or underscores", key, name, maxLocalityName)
	}
	return nil
}

// String returns the form that ParseLocality reads.
func (l Locality) String() string {
	var parts []string
	if l.Region != "" {
		parts = append(parts, "region="+l.Region)
	}
	if l.Zone != "" {
		parts = append(parts, "zone="+l.Zone)
	}
	return strings.Join(parts, ",")
}

// IsLocated reports whether the node was given a locality.
func IsLocated(l Locality) bool { return l != Locality{} }

// SameZone reports whether two nodes are known to be in one zone.
func SameZone(l Locality, other Locality) bool { return IsLocated(l) && l == other }

// Unlocated returns the names of the nodes that have no locality, leaving out stores that are gone. Placement ignores
// zones while there are any: such a node may be in any zone, or run a release whose controller would undo the moves.
func Unlocated(stores []StoreRecord) (nodes []string) {
	for _, s := range stores {
		if s.State != StoreGone && !IsLocated(s.Locality) {
			nodes = append(nodes, s.Name)
		}
	}
	return nodes
}

// MajorityZone returns the zone whose loss would leave a raft group without a majority, given the localities of the
// group's voters. A zone with a single voter is never reported, because spreading cannot improve on that.
func MajorityZone(voters []Locality) (Locality, bool) {
	for _, l := range voters {
		if n := countInZone(voters, l); n > 1 && 2*n >= len(voters) {
			return l, true
		}
	}
	return Locality{}, false
}

// countInZone counts the localities that are known to be in zone.
func countInZone(all []Locality, zone Locality) (n int) {
	for _, l := range all {
		if SameZone(l, zone) {
			n++
		}
	}
	return n
}
