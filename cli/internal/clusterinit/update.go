package clusterinit

import (
	"crypto/x509"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/carillon-scheduler/carillon/cli/internal/input"
	"github.com/carillon-scheduler/carillon/internal/base/atomicfile"
	"github.com/carillon-scheduler/carillon/internal/base/certs"
	"github.com/carillon-scheduler/carillon/internal/text/usertext"
)

// managedFiles are those that cluster init changes after it has created them. An update replaces no others, because the operator may
// have rotated them on the node.
var managedFiles = []string{configFile, certFile, certKeyFile, authorityFile, secretFile, additionalSecretFile}

// nodeDirectory holds some of the files in a node's directory, by name.
type nodeDirectory struct {
	dir   string
	files map[string][]byte
}

// readNodeDirectory reads those of the named files that exist.
func readNodeDirectory(dir string, names []string) (nodeDirectory, error) {
	d := nodeDirectory{dir: dir, files: map[string][]byte{}}
	for _, name := range names {
		text, err := usertext.ReadFile(d.path(name), maxFileBytes)
		switch {
		case err == nil:
			d.files[name] = text
		case !errors.Is(err, fs.ErrNotExist):
			return d, err
		}
	}
	return d, nil
}

func (d nodeDirectory) path(name string) string { return filepath.Join(d.dir, name) }

func (d nodeDirectory) has(name string) bool {
	_, found := d.files[name]
	return found
}

func (d nodeDirectory) hasSecret(secret []byte) bool {
	return len(secret) > 0 && (sameText(secret, d.files[secretFile]) || sameText(secret, d.files[additionalSecretFile]))
}

// setting returns the value of a key in the directory's configuration, or "".
func (d nodeDirectory) setting(key string) (string, error) {
	entries, err := input.ReadConfig(d.path(configFile))
	for _, e := range entries {
		if e.Key == key {
			return strings.Join(e.Values, ","), nil
		}
	}
	return "", err
}

// update decides how a directory from cluster init changes a node's installed files. The former has either all files, or after a
// renewal only the certificate and its key.
type update struct{ source, installed nodeDirectory }

func readUpdate(from, to string) (u update, err error) {
	entries, err := os.ReadDir(from)
	if err != nil {
		return u, fmt.Errorf("--from: %w", err)
	}
	var names []string
	for _, entry := range entries {
		isDraft := entry.Name() == configFile+draftSuffix || strings.HasSuffix(entry.Name(), atomicfile.Suffix)
		if !entry.IsDir() && !isDraft {
			names = append(names, entry.Name())
		}
	}
	u.source, err = readNodeDirectory(from, names)
	if err != nil {
		return u, fmt.Errorf("--from: %w", err)
	}
	u.installed, err = readNodeDirectory(to, append(names, managedFiles...))
	if err != nil {
		return u, fmt.Errorf("--to: %w", err)
	}
	return u, nil
}

func (u update) hasConfig() bool { return u.source.has(configFile) }

// plan returns the new contents of the files to write, and the names of the differing files that stay.
func (u update) plan(warnf func(string, ...any)) (changes map[string][]byte, kept []string, err error) {
	if err := u.checkDirectories(); err != nil {
		return nil, nil, err
	}
	wanted, replaceable := maps.Clone(u.source.files), managedFiles
	if u.hasConfig() {
		if err := u.checkSameNode(); err != nil {
			return nil, nil, err
		}
		wanted[configFile], err = u.mergedConfig(warnf)
		if err != nil {
			return nil, nil, err
		}
	}
	if u.hasOwnCertificate() {
		replaceable = []string{configFile, authorityFile, secretFile, additionalSecretFile}
	} else if err := u.checkCertificate(); err != nil {
		return nil, nil, err
	}
	changes = map[string][]byte{}
	for _, name := range slices.Sorted(maps.Keys(wanted)) {
		switch {
		case u.installed.has(name) && sameText(u.installed.files[name], wanted[name]):
		case u.installed.has(name) && !slices.Contains(replaceable, name):
			kept = append(kept, name)
		default:
			changes[name] = wanted[name]
		}
	}
	return changes, kept, nil
}

// checkDirectories refuses an incomplete copy, and a destination without a node.
func (u update) checkDirectories() error {
	if !strings.Contains(string(u.installed.files[configFile]), marker) {
		return fmt.Errorf("%s has no %s from 'carillon cluster init'; for a new node, copy the files instead: "+
			"sudo install -o carillon -m 600 %s %s", u.installed.dir, configFile, u.source.path("*"), u.installed.dir)
	}
	required := []string{certFile, certKeyFile}
	if len(u.source.files) > len(required) {
		required = append(required, configFile, authorityFile, secretFile)
	}
	if strings.Contains(parseConfig(u.source.files[configFile]).generated, input.ConfigDir+additionalSecretFile) {
		required = append(required, additionalSecretFile)
	}
	for _, name := range required {
		if len(u.source.files[name]) == 0 {
			return fmt.Errorf("%s is missing or empty; copy the node's whole directory", u.source.path(name))
		}
	}
	return nil
}

// checkSameNode refuses the files of another node, and cluster secrets with which this one would lose its peers.
func (u update) checkSameNode() error {
	theirs, sourceErr := u.source.setting("name")
	own, installedErr := u.installed.setting("name")
	if err := errors.Join(sourceErr, installedErr); err != nil {
		return err
	}
	if theirs != own {
		return fmt.Errorf("%s is for the node %s, but %s belongs to %s", u.source.dir, theirs, u.installed.dir, own)
	}
	sharesSecret := u.installed.hasSecret(u.source.files[secretFile]) || u.installed.hasSecret(u.source.files[additionalSecretFile])
	if u.installed.has(secretFile) && !sharesSecret {
		return fmt.Errorf("%s and %s have no cluster secret in common; if you have rotated it yourself, put the current one in the kit, "+
			"and if this node has missed the steps of --replace-authority, delete %s",
			u.source.dir, u.installed.dir, u.installed.path(secretFile))
	}
	return nil
}

// mergedConfig returns the new generated settings, followed by the node's own.
func (u update) mergedConfig(warnf func(string, ...any)) ([]byte, error) {
	source, installed := parseConfig(u.source.files[configFile]), parseConfig(u.installed.files[configFile])
	if strings.TrimSpace(source.own) != "" && !sameText([]byte(source.own), []byte(installed.own)) {
		warnf("the settings at the end of %s are not installed; put the node's own settings in %s",
			u.source.path(configFile), u.installed.path(configFile))
	}
	switch {
	case installed.sum == source.sum && (!source.isEdited() || sameText([]byte(source.generated), []byte(installed.generated))):
		return u.installed.files[configFile], nil
	case installed.isEdited():
		return nil, fmt.Errorf("%s was edited above its marker; undo the edits, and repeat them below the marker or in the kit's %s",
			u.installed.path(configFile), settingsFile)
	}
	source.own = installed.own
	draft := u.installed.path(configFile + draftSuffix)
	if err := writeDraft(draft, source); err != nil {
		return nil, err
	}
	return source.text(), os.Remove(draft)
}

// hasOwnCertificate reports whether the node's certificate is from another authority than the cluster's.
func (u update) hasOwnCertificate() bool {
	chain := u.installed.files[certFile]
	_, err := certs.Parse(chain)
	return err == nil && !certs.IsSignedByAny(chain, slices.Concat(u.installed.files[authorityFile], u.source.files[authorityFile]))
}

// checkCertificate refuses a certificate that the node's callers would not accept.
func (u update) checkCertificate() error {
	pair, err := certs.Pair{Cert: u.source.files[certFile], Key: u.source.files[certKeyFile]}.TLS()
	if err != nil {
		return fmt.Errorf("%s and %s are not a certificate and its key: %w", u.source.path(certFile), certKeyFile, err)
	}
	result := u.installed
	if u.hasConfig() {
		result = u.source
	}
	if !certs.IsSignedByAny(u.source.files[certFile], result.files[authorityFile]) {
		return fmt.Errorf("%s is not from an authority in %s; check that it comes from this cluster's latest kit",
			u.source.path(certFile), result.path(authorityFile))
	}
	address, err := result.setting("advertise")
	if err != nil {
		return err
	}
	host, _, err := net.SplitHostPort(address)
	if err == nil && pair.Leaf.VerifyHostname(host) != nil {
		return fmt.Errorf("%s is for another node: it does not name %s", u.source.path(certFile), host)
	}
	return u.checkNotOutdated(pair.Leaf)
}

// checkNotOutdated refuses a leftover directory from an earlier run, which could bring back a retired authority or cluster secret. An
// installed certificate that is damaged or not valid yet can always be replaced.
func (u update) checkNotOutdated(offered *x509.Certificate) error {
	chain, err := certs.Parse(u.installed.files[certFile])
	if err != nil || len(chain) == 0 {
		return nil
	}
	installed := chain[0]
	if offered.NotBefore.Before(installed.NotBefore) && installed.NotBefore.Before(time.Now()) {
		return fmt.Errorf("%s is out of date: its certificate is older than %s; delete the node's directory here and beside the kit, "+
			"run 'carillon cluster init' again, and copy the new one", u.source.dir, u.installed.path(certFile))
	}
	return nil
}
