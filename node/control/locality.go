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

// known reports whether the node was given a locality.
func (l Locality) known() bool { return l != Locality{} }

// sameZone reports whether two nodes are known to be in one zone.
func (l Locality) sameZone(other Locality) bool { return l.known() && l == other }
