package clusterinit

import (
	"cmp"
	"fmt"
	"net"
	"slices"
	"strings"

	"github.com/urfave/cli/v2"

	"github.com/carillon-scheduler/carillon/cli/internal/output"
)

// layout is the sum of the flags of all runs. It is a stored format: kits stay offline for years.
type layout struct {
	Region        string        `json:"region,omitempty"`
	Nodes         []member      `json:"nodes"`
	StandbyRegion string        `json:"standbyRegion,omitempty"`
	Standbys      []member      `json:"standbys,omitempty"`
	Data          string        `json:"data,omitempty"`
	Hosts         []string      `json:"hosts,omitempty"`
	Archive       archiveTarget `json:"archive,omitzero"`
}

type member struct {
	Name    string `json:"name"`
	Address string `json:"address"`
	Zone    string `json:"zone,omitempty"`
}

type archiveTarget struct {
	To       string `json:"to"`
	Endpoint string `json:"s3Endpoint,omitempty"`
	Region   string `json:"s3Region,omitempty"`
	Profile  string `json:"s3Profile,omitempty"`
	UseRole  bool   `json:"s3UseRole,omitempty"`
}

func (l layout) exists() bool { return len(l.Nodes) > 0 }

func (l layout) members() []member { return slices.Concat(l.Nodes, l.Standbys) }

// peers lists the nodes of both regions. After a failover, the old home's empty nodes therefore find the new home, and cannot form a
// second cluster.
func (l layout) peers() string {
	var pairs []string
	for _, m := range l.members() {
		pairs = append(pairs, m.Name+"="+m.Address)
	}
	return strings.Join(pairs, ",")
}

func (l layout) regionOf(m member) string {
	if slices.Contains(l.Standbys, m) {
		return l.StandbyRegion
	}
	return l.Region
}

func (l layout) localityOf(m member) string {
	var parts []string
	if region := l.regionOf(m); region != "" {
		parts = append(parts, "region="+region)
	}
	if m.Zone != "" {
		parts = append(parts, "zone="+m.Zone)
	}
	return strings.Join(parts, ",")
}

func (m member) host() string {
	host, _, _ := net.SplitHostPort(m.Address) // layout.check reports the error
	return host
}

// listen returns all interfaces unless the address is loopback, because the address may be translated or resolve differently on the
// node's own machine.
func (m member) listen() string {
	host, port, _ := net.SplitHostPort(m.Address) // layout.check reports the error
	if host == "localhost" || net.ParseIP(host).IsLoopback() {
		return m.Address
	}
	return "0.0.0.0:" + port
}

func named(name string) func(member) bool { return func(m member) bool { return m.Name == name } }

// withFlags returns the layout with the changes of a command line.
func (l layout) withFlags(c *cli.Context) (_ layout, err error) {
	l.Nodes, l.Standbys = slices.Clone(l.Nodes), slices.Clone(l.Standbys)
	for _, name := range c.StringSlice("remove") {
		if !slices.ContainsFunc(l.members(), named(name)) {
			output.NoticesOf(c).Warnf("--remove: the kit has no node %q", name) // not an error, so that the command can be repeated
		}
		l.Nodes, l.Standbys = slices.DeleteFunc(l.Nodes, named(name)), slices.DeleteFunc(l.Standbys, named(name))
	}
	if len(l.Standbys) == 0 {
		l.StandbyRegion = ""
	}
	for flag, region := range map[string]string{"region": l.Region, "standby-region": l.StandbyRegion} {
		if region != "" && c.IsSet(flag) && c.String(flag) != region {
			return l, fmt.Errorf("--%s: those nodes are in %s, which cannot be renamed; a switchover or failover needs no new files", flag, region)
		}
	}
	for flag, field := range map[string]*string{
		"region": &l.Region, "standby-region": &l.StandbyRegion, "data": &l.Data, "archive-to": &l.Archive.To,
		"archive-s3-endpoint": &l.Archive.Endpoint, "archive-s3-region": &l.Archive.Region, "archive-s3-profile": &l.Archive.Profile,
	} {
		if c.IsSet(flag) {
			*field = c.String(flag)
		}
	}
	if c.IsSet("archive-s3-use-role") {
		l.Archive.UseRole = c.Bool("archive-s3-use-role")
	}
	l.Hosts = slices.Compact(slices.Sorted(slices.Values(slices.Concat(l.Hosts, c.StringSlice("host")))))
	if l.Nodes, err = mergeMembers(l.Nodes, c.StringSlice("node")); err != nil {
		return l, fmt.Errorf("--node: %w", err)
	}
	if l.Standbys, err = mergeMembers(l.Standbys, c.StringSlice("standby")); err != nil {
		return l, fmt.Errorf("--standby: %w", err)
	}
	if l.Archive, err = l.Archive.checked(); err != nil {
		return l, err
	}
	return l, l.check()
}

// mergeMembers adds the nodes in texts to list, or changes those that it has.
func mergeMembers(list []member, texts []string) ([]member, error) {
	given := map[string]bool{}
	for _, text := range texts {
		peer, option, hasOption := strings.Cut(text, ",")
		name, address, hasName := strings.Cut(strings.TrimSpace(peer), "=")
		zone, hasZone := strings.CutPrefix(strings.TrimSpace(option), "zone=")
		switch i := slices.IndexFunc(list, named(name)); {
		case !hasName || hasOption && (!hasZone || zone == "" || strings.Contains(zone, ",")):
			return nil, fmt.Errorf("%q is not NAME=HOST:PORT[,zone=ZONE]; repeat the flag for each node", text)
		case given[name]:
			return nil, fmt.Errorf("%s is given twice", name)
		case i < 0:
			list = append(list, member{name, address, zone})
		default:
			list[i] = member{name, address, cmp.Or(zone, list[i].Zone)}
		}
		given[name] = true
	}
	return list, nil
}
