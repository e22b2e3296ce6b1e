// Package datadir owns a node's data directory: its lock, format version and identity, its free space, and the errors that tell
// an operator what to do when it fails. Package node opens it at the start, and a rescue opens it while no node runs. A Dir is
// safe for concurrent use, but only one goroutine may change its identity.
package datadir

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"sync"

	"go.etcd.io/etcd/client/pkg/v3/fileutil"

	"github.com/carillon-scheduler/carillon/node/control"
	"github.com/carillon-scheduler/carillon/node/peer"
)

// dataFormat is the layout of the data directory that this binary writes, and the newest it reads.
const dataFormat = 1

// Names in the data directory.
const (
	lockFile   = "LOCK"
	formatFile = "FORMAT"
	identFile  = "ident"
	etcdDir    = "etcd"
	pebbleDir  = "pebble"
	tlsDir     = "tls"
	rescueFile = "RESCUE"
)

var (
	// ErrDataDirInUse: another process runs on the data directory.
	ErrDataDirInUse = errors.New("data directory is in use")
	// ErrNewerFormat: a newer binary wrote the data directory.
	ErrNewerFormat = errors.New("data directory has a newer format")
	// ErrShardsLost: the store has had shards, and its database holds none. To make new ones would hide that.
	ErrShardsLost = errors.New("the shards of the store are lost")
	// ErrIdentLost: the data directory holds data, but not whose. To guess could let two stores be one.
	ErrIdentLost = errors.New("identity of the store is lost")
	// ErrRescueBegun: a rescue of the data directory has begun and not ended. What it holds is half of one cluster and half of
	// another.
	ErrRescueBegun = errors.New("a rescue has begun in it and not ended")
)

// Dir is a node's data directory, locked against other processes.
type Dir struct {
	path string
	lock *fileutil.LockedFile
	// inMemory: there is no directory, and nothing is kept.
	inMemory bool

	mu    sync.Mutex
	ident Ident // guarded by mu
	// storedBoots is Boots in the ident file, which is one less than in ident until CountStart. Guarded by mu.
	storedBoots uint64
}

// Open locks the directory at path, makes it if need be, and counts one more start of its store, durably. A
// directory that belongs to another process, to a newer binary or to nobody known is refused. Its files are:
//
//	LOCK    held while a process runs on the directory; its id, and the reason if the directory is permanently refused
//	FORMAT  the number of the directory's layout
//	ident   who the store is
//	etcd/   the control plane's member
//	tls/    the certificate that this start shows to other nodes
//	pebble/ the shards
//	RESCUE  there while a rescue is not done
func Open(path, name string) (*Dir, error) {
	d, err := Lock(path, name)
	if err != nil {
		return nil, err
	}
	if err := errors.Join(d.WritePID(), d.CountStart()); err != nil {
		return nil, errors.Join(err, d.Close())
	}
	return d, nil
}

// Lock is the part of Open that changes no existing file. The start is counted only in memory.
func Lock(path, name string) (*Dir, error) {
	d := &Dir{path: path}
	if err := d.open(name); err != nil {
		return nil, errors.Join(fmt.Errorf("open data directory %s: %w", path, err), d.Close())
	}
	return d, nil
}

// OpenExisting locks a directory that a node has run on, as it stands: it counts no start.
func OpenExisting(path string) (*Dir, error) {
	d := &Dir{path: path}
	if err := d.openExisting(); err != nil {
		return nil, errors.Join(fmt.Errorf("open data directory %s: %w", path, err), d.Close())
	}
	return d, nil
}

// InMemory is the identity of a new store that is gone with the process.
func InMemory(name string) *Dir {
	return &Dir{inMemory: true, ident: newIdent().started(name)}
}

// String is what to call the directory.
func (d *Dir) String() string {
	if d.inMemory {
		return "in memory"
	}
	return filepath.Clean(d.path)
}

func (d *Dir) openExisting() (err error) {
	for _, name := range []string{formatFile, identFile} {
		if !isFile(d.file(name)) {
			return fmt.Errorf("it has no file %s: no node has run on it", name)
		}
	}
	if err := d.takeLock(); err != nil {
		return err
	}
	if err := d.checkFormat(); err != nil {
		return err
	}
	d.ident, err = d.readIdent()
	if err != nil {
		return err
	}
	return d.WritePID()
}

func (d *Dir) open(name string) error {
	if err := os.MkdirAll(d.path, 0o700); err != nil {
		return err
	}
	// Its own name must survive a crash too.
	if err := syncDir(filepath.Dir(filepath.Clean(d.path))); err != nil {
		return err
	}
	if err := d.takeLock(); err != nil {
		return err
	}
	if err := d.checkFormat(); err != nil {
		return err
	}
	if d.RescueBegun() {
		return fmt.Errorf("%w; finish it: carillon cluster rescue --data %s", ErrRescueBegun, d.path)
	}
	ident, err := d.readIdent()
	if err != nil {
		return err
	}
	if err := d.checkRefusal(ident); err != nil {
		return err
	}
	d.storedBoots, d.ident = ident.Boots, ident.started(name)
	return nil
}

// CountStart makes this start durable in the ident file, and stamps a new directory with its format.
func (d *Dir) CountStart() error {
	var err error
	if !isFile(d.file(formatFile)) {
		err = d.writeFile(formatFile, []byte(strconv.Itoa(dataFormat)+"\n"))
	}
	if err == nil {
		err = d.replaceIdent(d.Ident())
	}
	if err != nil {
		return fmt.Errorf("open data directory %s: %w", d.path, err)
	}
	return nil
}

// Ident is who the store of the directory is.
func (d *Dir) Ident() Ident {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.ident
}

// TLSDir is where the node's certificate for other nodes is, TLSFiles what etcd needs of it.
func (d *Dir) TLSDir() string { return d.file(tlsDir) }

func (d *Dir) TLSFiles() control.TLSFiles {
	return control.TLSFiles{
		CA:   filepath.Join(d.TLSDir(), peer.CAFile),
		Cert: filepath.Join(d.TLSDir(), peer.CertFile),
		Key:  filepath.Join(d.TLSDir(), peer.KeyFile),
	}
}

// EtcdDir and PebbleDir are the directories of the two databases.
func (d *Dir) EtcdDir() string   { return d.file(etcdDir) }
func (d *Dir) PebbleDir() string { return d.file(pebbleDir) }

// MarkFormed notes durably that the store's shards have been made.
func (d *Dir) MarkFormed() error {
	formed := d.Ident()
	if formed.Formed {
		return nil
	}
	formed.Formed = true
	if err := d.replaceIdent(formed); err != nil {
		return fmt.Errorf("mark data directory %s as formed: %w", d.path, err)
	}
	return nil
}

// Adopt makes the store one of a cluster that has admitted it. A store that has shards is of its cluster for good.
func (d *Dir) Adopt(clusterID string) error {
	ident := d.Ident()
	switch {
	case ident.ClusterID == clusterID:
		return nil
	case ident.Formed:
		return fmt.Errorf("join cluster %s: the store in %s is of cluster %s", clusterID, d.path, ident.ClusterID)
	case !isID(clusterID):
		return fmt.Errorf("join cluster: %q is no cluster's id", clusterID)
	}
	ident.ClusterID = clusterID
	if err := d.replaceIdent(ident); err != nil {
		return fmt.Errorf("join cluster %s: %w", clusterID, err)
	}
	return nil
}

// BeginRescue notes durably that no node may start on the directory until EndRescue.
func (d *Dir) BeginRescue() error {
	return d.writeFile(rescueFile, []byte("carillon cluster rescue has begun here and has to be finished\n"))
}

func (d *Dir) EndRescue() error {
	if err := os.Remove(d.file(rescueFile)); err != nil {
		return err
	}
	return syncDir(d.path)
}

func (d *Dir) RescueBegun() bool { return isFile(d.file(rescueFile)) }

func (d *Dir) replaceIdent(ident Ident) error {
	if err := d.writeFile(identFile, ident.encode()); err != nil {
		return err
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	d.ident, d.storedBoots = ident, ident.Boots
	return nil
}

// Close lets other processes have the directory.
func (d *Dir) Close() error {
	if d.lock == nil {
		return nil
	}
	err := d.lock.Close()
	d.lock = nil
	return err
}

func (d *Dir) file(name string) string { return filepath.Join(d.path, name) }

// checkFormat refuses a directory that this binary cannot read.
func (d *Dir) checkFormat() error {
	content, err := os.ReadFile(d.file(formatFile))
	if errors.Is(err, fs.ErrNotExist) {
		found, err := d.holds(identFile, etcdDir, pebbleDir)
		if err != nil {
			return err
		}
		if found != "" {
			return fmt.Errorf("it holds %s but no file %s; it is no data directory, or was damaged; check --data, or restore the whole directory", found, formatFile)
		}
		return nil
	}
	if err != nil {
		return err
	}
	format, err := strconv.Atoi(strings.TrimSpace(string(content)))
	if err != nil || format < 1 {
		return fmt.Errorf("file %s holds %q, not a number; it was damaged", formatFile, content)
	}
	if format > dataFormat {
		return fmt.Errorf("%w: %d, and this binary reads up to %d; run the version of carillon that wrote it, or a newer one",
			ErrNewerFormat, format, dataFormat)
	}
	return nil
}

func (d *Dir) readIdent() (Ident, error) {
	content, err := os.ReadFile(d.file(identFile))
	if errors.Is(err, fs.ErrNotExist) {
		found, err := d.holds(etcdDir, pebbleDir)
		if err != nil {
			return Ident{}, err
		}
		if found != "" {
			return Ident{}, fmt.Errorf("%w: it holds %s but no file %s; restore that file, or start with an empty directory as a new store",
				ErrIdentLost, found, identFile)
		}
		return newIdent(), nil
	}
	if err != nil {
		return Ident{}, err
	}
	ident, err := decodeIdent(content)
	if err != nil {
		return Ident{}, fmt.Errorf("%w: file %s: %w; restore that file, or start with an empty directory as a new store",
			ErrIdentLost, identFile, err)
	}
	return ident, nil
}

// holds returns the first of names that exists and, being a directory, is not empty.
func (d *Dir) holds(names ...string) (string, error) {
	for _, name := range names {
		entries, err := os.ReadDir(d.file(name))
		switch {
		case errors.Is(err, fs.ErrNotExist):
		case err == nil && len(entries) == 0:
		case err == nil || isFile(d.file(name)):
			return name, nil
		default:
			return "", err
		}
	}
	return "", nil
}

func isFile(path string) bool {
	info, err := os.Stat(path)
	return err == nil && !info.IsDir()
}

// writeFile replaces a file as a whole: after a crash it is the old one or the new one.
func (d *Dir) writeFile(name string, content []byte) error {
	if d.inMemory {
		return nil
	}
	temporary := d.file(name + ".tmp")
	file, err := os.OpenFile(temporary, os.O_WRONLY|os.O_CREATE|os.O_TRUNC, 0o600)
	if err != nil {
		return err
	}
	_, err = file.Write(content)
	if err == nil {
		err = file.Sync()
	}
	if err := errors.Join(err, file.Close()); err != nil {
		return fmt.Errorf("write %s: %w", name, err)
	}
	if err := os.Rename(temporary, d.file(name)); err != nil {
		return err
	}
	return syncDir(d.path)
}

func syncDir(path string) error {
	dir, err := os.Open(path)
	if err != nil {
		return err
	}
	return errors.Join(dir.Sync(), dir.Close())
}
