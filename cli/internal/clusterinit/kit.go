package clusterinit

import (
	"bytes"
	"cmp"
	"context"
	"crypto/rand"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"

	"github.com/carillon-scheduler/carillon/backup/archive"
	"github.com/carillon-scheduler/carillon/cli/internal/input"
	"github.com/carillon-scheduler/carillon/internal/base/atomicfile"
	"github.com/carillon-scheduler/carillon/internal/base/certs"
	"github.com/carillon-scheduler/carillon/internal/text/usertext"
)

const (
	kitDir   = "recovery-kit"
	adminDir = "admin"

	layoutFile           = "cluster.json"
	settingsFile         = "settings.yaml"
	readmeFile           = "README.md"
	archiveKeyFile       = "archive.key"
	secretFile           = "cluster-secret"
	additionalSecretFile = "additional-cluster-secret"
	tokenFile            = "admin.token"
	dataKeyFile          = "data.key"
	authorityFile        = "ca.pem"
	authorityKeyFile     = "ca-key.pem"
	certFile             = "server.pem"
	certKeyFile          = "server-key.pem"
	configFile           = "carillon.yaml"
	contextsFile         = "contexts.json"

	// maxFileBytes is the limit of a configuration file, which is the largest of these.
	maxFileBytes = 256 << 10
)

// nodeFiles are the files of the kit that nodes always get, apart from those of replacement.files.
var nodeFiles = []string{tokenFile, dataKeyFile}

// kit is the content of a recovery kit, apart from its layout.
type kit struct {
	dir   string
	trust replacement
	// recipient is the archive's public key.
	recipient string
	// shared lists nodeFiles and the files that the settings name, and missing those of the latter that the kit lacks.
	shared, missing []string
	// files holds the shared files and settingsFile, and settings the entries of the latter.
	files    map[string][]byte
	settings []input.ConfigEntry
}

func newSecret() []byte {
	var b [32]byte
	_, _ = rand.Read(b[:]) // it never fails, and fills b
	return []byte(hex.EncodeToString(b[:]) + "\n")
}

// MakeSecret writes 64 random hexadecimal digits to path unless the file already exists.
func MakeSecret(path string) error {
	if err := atomicfile.Create(path, newSecret(), 0o600); err != nil && !errors.Is(err, fs.ErrExist) {
		return fmt.Errorf("create secret: %w", err)
	}
	return nil
}

// readLayout returns the layout of the kit in dir, or the zero value if dir has no cluster yet.
func readLayout(dir string) (l layout, err error) {
	if _, err := os.Lstat(filepath.Join(dir, kitDir)); errors.Is(err, fs.ErrNotExist) {
		if _, err := os.Lstat(filepath.Join(dir, layoutFile)); err == nil {
			return l, fmt.Errorf("%s is itself a recovery kit; --dir must be a directory that contains it under the name %s", dir, kitDir)
		}
		if found := findCopy(dir, tokenFile); found != "" {
			return l, fmt.Errorf("%s belongs to a cluster whose %s is missing; put the kit back, or choose another --dir for a new cluster", found, kitDir)
		}
		return l, nil
	}
	path := filepath.Join(dir, kitDir, layoutFile)
	text, err := usertext.ReadFile(path, maxFileBytes)
	if err != nil {
		return l, damagedKit(err)
	}
	decoder := json.NewDecoder(bytes.NewReader(text))
	decoder.DisallowUnknownFields()
	if err = decoder.Decode(&l); err == nil && (!l.exists() || !json.Valid(text)) {
		err = errors.New("expected one JSON object with a list of nodes")
	}
	if err = cmp.Or(usertext.CheckUTF8(text), err); err != nil {
		return l, damagedKit(fmt.Errorf("%s: %w", path, err))
	}
	return l, nil
}

func damagedKit(err error) error {
	return fmt.Errorf("read the recovery kit: %w; use a complete copy", err)
}

// findCopy returns a directory in dir, other than a kit, that has a file with this name, or "".
func findCopy(dir, name string) string {
	paths, _ := fs.Glob(os.DirFS(dir), "*/"+name) // the pattern is valid
	for _, path := range paths {
		if holder := filepath.Dir(path); holder != kitDir && !atomicfile.IsUniqueName(holder) {
			return filepath.Join(dir, holder)
		}
	}
	return ""
}

// saveLayout writes the files of the kit at path that describe the cluster.
func saveLayout(path string, l layout) error {
	text, err := json.MarshalIndent(l, "", "  ")
	if err != nil {
		return err
	}
	for name, content := range map[string][]byte{layoutFile: append(text, '\n'), readmeFile: readme(l)} {
		if err := writeIfChanged(filepath.Join(path, name), content); err != nil {
			return err
		}
	}
	return nil
}

// createKit creates a whole kit or none, so a key that is missing later is known to be lost and is never silently replaced.
func createKit(dir string, l layout) error {
	archiveKey, err := archive.NewKeyFile()
	if err != nil {
		return err
	}
	draft := atomicfile.UniqueName(filepath.Join(dir, kitDir))
	if err = atomicfile.MkdirAll(draft, 0o700); err == nil {
		err = errors.Join(certs.Directory(draft).CreateAuthority(), saveLayout(draft, l))
	}
	for name, content := range map[string][]byte{
		archiveKeyFile: archiveKey, secretFile: newSecret(), tokenFile: newSecret(), dataKeyFile: newSecret(),
		settingsFile: []byte("# Settings for all nodes, which 'carillon cluster init' copies from " + kitDir + "/" + settingsFile + ".\n"),
	} {
		if err == nil {
			err = atomicfile.Create(filepath.Join(draft, name), content, 0o600)
		}
	}
	if err == nil {
		err = atomicfile.Rename(draft, filepath.Join(dir, kitDir))
	}
	if err != nil {
		return fmt.Errorf("create the recovery kit: %w", errors.Join(err, os.RemoveAll(draft)))
	}
	return nil
}

// openKit reads the kit in dir.
func openKit(ctx context.Context, dir string) (_ *kit, err error) {
	k := &kit{dir: filepath.Join(dir, kitDir), shared: slices.Clone(nodeFiles), files: map[string][]byte{}}
	if k.trust, err = readReplacement(k.dir); err != nil {
		return nil, err
	}
	keys, err := archive.LoadKeyFile(k.path(archiveKeyFile))
	if err != nil {
		return nil, damagedKit(err)
	}
	if k.recipient = keys.PublicKey(); k.recipient == "" {
		return nil, fmt.Errorf("the first key in %s must be an age identity, because the nodes get only its public key", k.path(archiveKeyFile))
	}
	for _, name := range []string{settingsFile, tokenFile} { // Both may be empty.
		k.files[name], err = usertext.ReadFile(k.path(name), maxFileBytes)
		if err != nil {
			return nil, damagedKit(err)
		}
	}
	k.files[dataKeyFile], err = readRequired(k.path(dataKeyFile))
	if err != nil {
		return nil, err
	}
	return k, k.readSettings(ctx)
}

func (k *kit) path(name string) string { return filepath.Join(k.dir, name) }

// retireClusterSecret gives the kit a new cluster secret, and keeps the old one under another name.
func (k *kit) retireClusterSecret() error {
	if found := findCopy(filepath.Dir(k.dir), secretFile); found != "" {
		return fmt.Errorf("--new-cluster-secret: %s already has a secret; move the old cluster's node directories away, "+
			"or leave the flag out to complete an interrupted run", found)
	}
	err := fs.ErrExist
	for n := 1; errors.Is(err, fs.ErrExist); n++ {
		err = atomicfile.Create(k.path(fmt.Sprint(secretFile, ".old-", n)), k.trust.inUse().secret, 0o600)
	}
	if err != nil {
		return err
	}
	// During a replacement the old cluster's nodes have both secrets.
	k.trust.old.secret, k.trust.new.secret = newSecret(), newSecret()
	if k.trust.step == stepNone {
		k.trust.new = k.trust.old
	}
	return atomicfile.Write(k.path(secretFile), k.trust.inUse().secret, 0o600)
}
