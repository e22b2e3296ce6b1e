package clusterinit

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"
	"strings"

	"github.com/carillon-scheduler/carillon/cli/internal/configfile"
	"github.com/carillon-scheduler/carillon/cli/internal/connection"
	"github.com/carillon-scheduler/carillon/internal/atomicfile"
	"github.com/carillon-scheduler/carillon/internal/usertext"
)

const adminContext = "admin"

// writer brings the directories of the nodes and the admin in line with a kit.
type writer struct {
	dir    string
	kit    *kit
	layout layout
	warnf  func(format string, args ...any)
}

func (w writer) writeNode(m member) (r nodeReport, err error) {
	dir := filepath.Join(w.dir, m.Name)
	r = nodeReport{member: m, Region: w.layout.regionOf(m), Config: filepath.Join(dir, configFile)}
	if r.Written, err = w.copyFromKit(dir, w.kit.shared...); err != nil {
		return r, err
	}
	hosts := append([]string{m.host()}, w.layout.Hosts...)
	expires, issued, err := w.kit.authority.EnsureServer(filepath.Join(dir, certFile), filepath.Join(dir, certKeyFile), hosts...)
	if err != nil {
		return r, err
	}
	if r.Expires = expires; issued {
		r.Written = append(r.Written, certFile)
	}
	written, err := updateConfig(r.Config, configOf(m, w.layout, w.kit))
	if err != nil || written == "" {
		return r, err
	}
	if written != r.Config {
		w.warnf("%s was edited above its marker, so it is unchanged; replace it with %s, and repeat the edits in %s",
			r.Config, written, w.kit.path(settingsFile))
	}
	r.Written = append(r.Written, filepath.Base(written))
	r.isNew = len(r.Written) == len(w.kit.shared)+2 // with the certificate and the configuration
	return r, nil
}

func (w writer) writeAdmin(ctx context.Context) error {
	dir := filepath.Join(w.dir, adminDir)
	if _, err := w.copyFromKit(dir, authorityFile, tokenFile); err != nil {
		return err
	}
	var addrs []string
	for _, m := range w.layout.members() {
		addrs = append(addrs, m.Address)
	}
	return connection.ChangeContextsAt(ctx, filepath.Join(dir, contextsFile), func(f *connection.Contexts) error {
		n := cmp.Or(f.Contexts[adminContext], connection.Settings{CA: configfile.Dir + authorityFile, TokenFile: configfile.Dir + tokenFile})
		n.Addr = strings.Join(addrs, ",")
		f.Contexts[adminContext], f.Current = n, cmp.Or(f.Current, adminContext)
		return nil
	})
}

// copyFromKit creates the missing files in dir, and returns their names. It fails if an existing one differs from the kit's.
func (w writer) copyFromKit(dir string, names ...string) (written []string, err error) {
	if err := atomicfile.MkdirAll(dir, 0o700); err != nil {
		return nil, err
	}
	for _, name := range names {
		path := filepath.Join(dir, name)
		old, err := usertext.ReadFile(path, maxFileBytes)
		switch {
		case errors.Is(err, fs.ErrNotExist):
			written, err = append(written, name), atomicfile.Create(path, w.kit.files[name], 0o600)
		case err == nil && !bytes.Equal(bytes.TrimSpace(old), bytes.TrimSpace(w.kit.files[name])):
			err = fmt.Errorf("%s differs from %s, and neither is overwritten; check that this is the cluster's latest kit, "+
				"and after a rotation put the current file in both places", path, w.kit.path(name))
		}
		if err != nil {
			return nil, err
		}
	}
	return written, nil
}
