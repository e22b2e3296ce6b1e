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

// withFlags returns the layout with the changes of a command line. It calls findHome only if a new node's region depends on the result.
func (l layout) withFlags(c *cli.Context, findHome func() (string, error)) (_ layout, err error) {
	l.Nodes, l.Standbys = slices.Clone(l.Nodes), slices.Clone(l.Standbys)
	for _, name := range c.StringSlice("remove") {
		if !slices.ContainsFunc(l.members(), named(name)) {
			output.NoticesOf(c).Warnf("--remove: the kit has no node %q", name) // not an error, so that the command can be repeated
		}
		l.Nodes, l.Standbys = slices.DeleteFunc(l.Nodes, named(name)), slices.DeleteFunc(l.Standbys, named(name))
	}
	if len(l.Standbys) == 0 {
		l.StandbyRegion = ""
		findHome = func() (string, error) { return l.Region, nil }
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
	given := map[string]bool{}
	for _, flag := range []string{"node", "standby"} {
		for _, text := range c.StringSlice(flag) {
			m, region, err := parseMember(text)
			if err == nil && given[m.Name] {
				err = fmt.Errorf("%s is given twice", m.Name)
			}
			if err == nil {
				err = l.put(m, region, flag == "node", findHome)
			}
			if err != nil {
				return l, fmt.Errorf("--%s: %w", flag, err)
			}
			given[m.Name] = true
		}
	}
	if l.Archive, err = l.Archive.checked(); err != nil {
		return l, err
	}
	return l, l.check()
}

// parseMember parses the value of --node or --standby.
func parseMember(text string) (m member, region string, err error) {
	parts := strings.Split(text, ",")
	var isValid bool
	m.Name, m.Address, isValid = strings.Cut(strings.TrimSpace(parts[0]), "=")
	options := map[string]*string{"zone": &m.Zone, "region": &region}
	for _, part := range parts[1:] {
		key, value, _ := strings.Cut(strings.TrimSpace(part), "=")
		field := options[key]
		if field == nil || *field != "" || value == "" {
			isValid = false
			break
		}
		*field = value
	}
	if !isValid {
		return m, "", fmt.Errorf("%q is not NAME=HOST:PORT[,zone=ZONE][,region=REGION]; repeat the flag for each node", text)
	}
	return m, region, nil
}

// put changes a node, which stays in its region, or adds one. Without a region, a new node goes to the current home if inHome is set,
// and otherwise to the other region.
func (l *layout) put(m member, region string, inHome bool, findHome func() (string, error)) error {
	for _, list := range [][]member{l.Nodes, l.Standbys} {
		i := slices.IndexFunc(list, named(m.Name))
		if i < 0 {
			continue
		}
		if region != "" && region != l.regionOf(list[i]) {
			return fmt.Errorf("%s is not in %s, and a node cannot change its region; remove it, and add an empty one", m.Name, region)
		}
		list[i] = member{m.Name, m.Address, cmp.Or(m.Zone, list[i].Zone)}
		return nil
	}
	inFirstHome := region == l.Region
	switch {
	case region == "":
		home, err := findHome()
		if err != nil {
			return err
		}
		inFirstHome = inHome == (home == l.Region)
	case region != l.Region && region != l.StandbyRegion:
		return fmt.Errorf("%s: the region %s is neither --region nor --standby-region", m.Name, region)
	}
	if inFirstHome {
		l.Nodes = append(l.Nodes, m)
	} else {
		l.Standbys = append(l.Standbys, m)
	}
	return nil
}
