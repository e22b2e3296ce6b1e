package clusterinit

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"math"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/carillon-scheduler/carillon/cli/internal/connection"
	"github.com/carillon-scheduler/carillon/cli/internal/input"
	"github.com/carillon-scheduler/carillon/internal/base/atomicfile"
	"github.com/carillon-scheduler/carillon/internal/base/certs"
	"github.com/carillon-scheduler/carillon/internal/text/usertext"
)

const (
	adminContext = "admin"
	// renewBefore is how long before its expiry every run renews a certificate.
	renewBefore = 180 * 24 * time.Hour
	// renewAlways exceeds the lifetime of any certificate.
	renewAlways = time.Duration(math.MaxInt64)
)

// writer brings the directories of the nodes and the admin in line with a kit.
type writer struct {
	dir    string
	kit    *kit
	layout layout
	warnf  func(format string, args ...any)
}

func (w writer) emptyReport() report {
	return report{
		Nodes: []nodeReport{}, RecoveryKit: w.kit.dir, Contexts: filepath.Join(w.dir, adminDir, contextsFile),
		ArchiveTo: w.layout.Archive.To,
	}
}

// writeNodes calls write for each node.
func (w writer) writeNodes(write func(member) (nodeReport, error)) (report, error) {
	r := w.emptyReport()
	if w.kit.trust.step != stepNone {
		r.AuthorityStep = w.kit.trust.step.String()
	}
	for _, m := range w.layout.members() {
		written, err := write(m)
		if err != nil {
			return r, err
		}
		r.Nodes = append(r.Nodes, written)
	}
	return r, nil
}

// writeCertificate writes a node's certificate if it is due for renewal, and no other file but its key.
func (w writer) writeCertificate(m member, renewBefore time.Duration) (r nodeReport, err error) {
	dir := filepath.Join(w.dir, m.Name)
	r = nodeReport{member: m, Region: w.layout.regionOf(m), Config: filepath.Join(dir, configFile)}
	if err := atomicfile.MkdirAll(dir, 0o700); err != nil {
		return r, err
	}
	certPath, keyPath, trust := filepath.Join(dir, certFile), filepath.Join(dir, certKeyFile), w.kit.trust
	chain, _ := certs.ReadFile(certPath) // EnsureServer replaces an unreadable one
	if trust.issuer() != trust.old.authority && certs.IsSignedByAny(chain, trust.old.authority.Cert) {
		// The key may have leaked with the old authority, so the new one certifies another.
		if err := os.Remove(keyPath); err != nil && !errors.Is(err, fs.ErrNotExist) {
			return r, err
		}
	}
	expires, issued, err := trust.issuer().EnsureServer(certPath, keyPath, renewBefore, append([]string{m.host()}, w.layout.Hosts...)...)
	r.Expires = expires
	if issued {
		r.Written = []string{certFile}
	}
	return r, err
}

func (w writer) writeNode(m member) (r nodeReport, err error) {
	dir, files := filepath.Join(w.dir, m.Name), w.kit.trust.files()
	for _, name := range w.kit.shared {
		files[name] = w.kit.files[name]
	}
	copied, err := w.copyFromKit(dir, files)
	if err != nil {
		return r, err
	}
	r, err = w.writeCertificate(m, renewBefore)
	if err != nil {
		return r, err
	}
	r.Written = append(copied, r.Written...)
	written, err := updateConfig(r.Config, configOf(m, w.layout, w.kit))
	if err == nil && w.kit.trust.step == stepRetire {
		_, err = removeUnusedSecret(dir)
	}
	if err != nil || written == "" {
		return r, err
	}
	if written != r.Config {
		w.warnf("%s was edited above its marker, so it is unchanged; replace it with %s, and repeat the edits in %s",
			r.Config, written, w.kit.path(settingsFile))
	}
	r.Written = append(r.Written, filepath.Base(written))
	r.isNew = len(r.Written) == len(files)+2 // with the certificate and the configuration
	return r, nil
}

func (w writer) writeAdmin(ctx context.Context) error {
	dir := filepath.Join(w.dir, adminDir)
	files := map[string][]byte{authorityFile: w.kit.trust.files()[authorityFile], tokenFile: w.kit.files[tokenFile]}
	if _, err := w.copyFromKit(dir, files); err != nil {
		return err
	}
	var addrs []string
	for _, m := range w.layout.members() {
		addrs = append(addrs, m.Address)
	}
	return connection.ChangeContextsAt(ctx, filepath.Join(dir, contextsFile), func(f *connection.Contexts) error {
		n := cmp.Or(f.Contexts[adminContext], connection.Settings{CA: input.ConfigDir + authorityFile, TokenFile: input.ConfigDir + tokenFile})
		n.Addr = strings.Join(addrs, ",")
		f.Contexts[adminContext], f.Current = n, cmp.Or(f.Current, adminContext)
		return nil
	})
}

// copyFromKit writes files in dir, and returns the names of those that have changed. It overwrites only what an earlier step of a
// replacement has written. Any other authority or cluster secret shows that the kit is the wrong one. The remaining files may have been
// rotated for one node.
func (w writer) copyFromKit(dir string, files map[string][]byte) (written []string, err error) {
	if err := atomicfile.MkdirAll(dir, 0o700); err != nil {
		return nil, err
	}
	for _, name := range slices.Sorted(maps.Keys(files)) {
		path := filepath.Join(dir, name)
		old, err := usertext.ReadFile(path, maxFileBytes)
		switch {
		case errors.Is(err, fs.ErrNotExist):
			written, err = append(written, name), atomicfile.Create(path, files[name], 0o600)
		case err != nil, sameText(old, files[name]):
		case !slices.Contains(managedFiles, name):
			w.warnf("%s differs from %s, and is kept; a new or restored node gets the kit's", path, w.kit.path(name))
		case w.kit.trust.hasWritten(old):
			written, err = append(written, name), atomicfile.Write(path, files[name], 0o600)
		default:
			err = fmt.Errorf("%s differs from the kit's, and neither is overwritten; check that %s is the cluster's latest kit, "+
				"and after a rotation put the current file in both places", path, w.kit.dir)
		}
		if err != nil {
			return nil, err
		}
	}
	return written, nil
}
