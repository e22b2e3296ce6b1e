package clusterinit

import (
	"errors"
	"fmt"
	"log/slog"
	"path"
	"regexp"
	"strings"

	"github.com/carillon-scheduler/carillon/backup/objstore"
	"github.com/carillon-scheduler/carillon/internal/base/certs"
	"github.com/carillon-scheduler/carillon/node"
)

// minNodes is the size of the smallest home region.
const minNodes = 3

// nodeName matches the names that are safe as a directory's name.
var nodeName = regexp.MustCompile(`^[A-Za-z0-9][A-Za-z0-9._-]{0,63}$`)

// check refuses a layout whose nodes could not start or work together.
func (l layout) check() error {
	switch {
	case len(l.Nodes) < minNodes:
		return fmt.Errorf("--node: a cluster needs at least %d nodes, and has %d; for an existing cluster, put its %s into --dir",
			minNodes, len(l.Nodes), kitDir)
	case (l.StandbyRegion == "") != (len(l.Standbys) == 0):
		return errors.New("--standby and --standby-region must be given together")
	case l.StandbyRegion != "" && l.Region == "":
		return errors.New("--standby-region needs --region, the region of the other nodes")
	case l.Data != "" && !path.IsAbs(l.Data):
		return fmt.Errorf("--data must be an absolute path on the nodes' machines, such as %s", unitDataDir)
	case l.Data != "" && strings.HasPrefix(l.Archive.To+"/", path.Clean(l.Data)+"/"):
		return errors.New("--archive-to is in the data directory, and would be lost with it")
	}
	for _, host := range l.Hosts {
		if err := certs.CheckHost(host); err != nil {
			return fmt.Errorf("--host: %w", err)
		}
	}
	peers, err := node.ParsePeers(l.peers())
	if err != nil {
		return fmt.Errorf("--node or --standby: %w", err)
	}
	all := l.members()
	for i, m := range all {
		if err := l.checkMember(m, all[:i], peers); err != nil {
			return fmt.Errorf("node %s: %w", m.Name, err)
		}
	}
	return nil
}

func (l layout) checkMember(m member, others []member, peers []node.Peer) error {
	if !nodeName.MatchString(m.Name) || strings.EqualFold(m.Name, adminDir) || strings.EqualFold(m.Name, kitDir) {
		return fmt.Errorf("a name has up to 64 letters, digits, dots, hyphens or underscores, begins with a letter or digit, "+
			"and is neither %s nor %s", adminDir, kitDir)
	}
	if err := certs.CheckHost(m.host()); err != nil {
		return err
	}
	for _, other := range others {
		switch {
		case strings.EqualFold(m.Name, other.Name):
			return fmt.Errorf("its name differs from %s only in case, which some file systems ignore", other.Name)
		case (m.listen() == m.Address) != (other.listen() == other.Address):
			return fmt.Errorf("either it or %s has a loopback address, which other machines cannot reach", other.Name)
		case l.regionOf(m) == l.regionOf(other) && (m.Zone == "") != (other.Zone == ""):
			return fmt.Errorf("either it or %s has no zone; give one to all nodes of a region, or to none", other.Name)
		case l.Data != "" && m.host() == other.host():
			return fmt.Errorf("it would share --data with %s on the same host; leave that flag out", other.Name)
		}
	}
	config := node.DefaultConfig()
	config.Name, config.Listen, config.Peers, config.AllowedHosts = m.Name, m.listen(), peers, l.Hosts
	config.Advertise = m.Address
	config.Locality, config.HomeRegion, config.StandbyRegion = l.localityOf(m), l.Region, l.StandbyRegion
	config.ClusterSecretFile, config.Security = secretFile, node.Security{TLSCertFile: certFile, TLSKeyFile: certKeyFile}
	config.Logger = slog.New(slog.DiscardHandler)
	return config.Validate()
}

// checked returns a valid target with its location in canonical form.
func (a archiveTarget) checked() (_ archiveTarget, err error) {
	if a.To != "" {
		if a.To, err = objstore.CheckLocation(a.To, a.Endpoint); err != nil {
			return a, fmt.Errorf("--archive-to: %s", strings.ReplaceAll(err.Error(), " --s3-", " --archive-s3-"))
		}
	}
	switch {
	case !a.isS3() && a != archiveTarget{To: a.To}:
		return a, errors.New("the --archive-s3- flags need --archive-to s3://BUCKET/PREFIX; an empty value clears one from an earlier run")
	case a.UseRole && a.Profile != "":
		return a, errors.New("give either --archive-s3-profile or --archive-s3-use-role, not both")
	}
	return a, nil
}

func (a archiveTarget) isS3() bool { return strings.HasPrefix(a.To, "s3://") }
