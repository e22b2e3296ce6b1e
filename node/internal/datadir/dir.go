// Package datadir owns a node's data directory: its lock, format version, identity and encryption keys, its free space and stalls, and the
// errors that tell an operator what to do when it fails. Package node opens the directory at startup. A rescue, a restore or the encryption
// of existing data opens it while no node is running.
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

	"github.com/carillon-scheduler/carillon/internal/base/atomicfile"
)

// Versions of the directory layout. Only encrypted directories have the second, so that releases without encryption refuse them and
// can still open all others.
const (
	plainFormat     = 1
	encryptedFormat = 2
	newestFormat    = encryptedFormat
)

// Names in the data directory.
const (
	lockFile    = "LOCK"
	formatFile  = "FORMAT"
	identFile   = "ident"
	dataKeyFile = "DATAKEY"
	etcdDir     = "etcd"
	pebbleDir   = "pebble"
	tlsDir      = "tls"
	rescueFile  = "RESCUE"
	restoreFile = "RESTORE"
	replayDir   = "replay"
)

var (
	// ErrNewerFormat means that a newer version wrote the data directory.
	ErrNewerFormat = errors.New("data directory has a newer format")
	// ErrShardsLost means that the store once had shards, but its database is now empty. Creating new ones would hide the loss.
	ErrShardsLost = errors.New("the shards of the store are lost")
	// ErrIdentLost means that the directory holds data, but its ident file is missing or damaged. Guessing the identity could
	// give two stores the same one.
	ErrIdentLost = errors.New("identity of the store is lost")
	// ErrRescueBegun means that a rescue of the directory was interrupted. Its data then belongs partly to the old cluster and
	// partly to the new one.
	ErrRescueBegun = errors.New("a rescue was started and has not finished")
)

// Dir is a node's data directory, locked against other processes.
//
// It is safe for concurrent use, with two exceptions: only one goroutine at a time may change the identity or the encryption,
// and Close must not overlap with other calls.
type Dir struct {
	path string
	lock *fileutil.LockedFile
	// inMemory is set if there is no directory and nothing is stored.
	inMemory bool
	// format is the content of the FORMAT file, or 0 if there is none yet.
	format int
	// encryption is the result of Unlock.
	encryption Encryption

	mu    sync.Mutex
	ident Ident // guarded by mu
	// storedBoots is the value of Boots in the ident file, which is one less than ident.Boots until CountStart. It is guarded by
	// mu.
	storedBoots uint64
}

// Open locks the directory at path, creates it if necessary, and durably counts one more start of its store. It refuses a
// directory that is in use, was written by a newer version, or has lost its identity. The directory contains:
//
//	LOCK    locked while a process uses the directory; holds its id, and the reason for a permanent refusal
//	FORMAT  the version of the directory's layout
//	ident   the store's identity
//	DATAKEY the key of an encrypted store, wrapped with the operator's key
//	etcd/   the data of the control plane's etcd member
//	pebble/ the shards
//	RESCUE  present while a rescue is unfinished
//	RESTORE present while a restore is unfinished
//	FAILOVER present while a failover is unfinished
//	last-failover the last finished failover, which peers must share
//	replay/ the shards of an archive, while a restore repartitions them
//	auth-mode a copy of the authentication mode
//	AUDIT-* audit records that the next start adds to the audit log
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

// Lock is the part of Open that changes no existing file. It counts the start only in memory; the caller completes it with
// WritePID and CountStart.
func Lock(path, name string) (*Dir, error) {
	d := &Dir{path: path}
	if err := d.open(name); err != nil {
		return nil, errors.Join(fmt.Errorf("open data directory %s: %w", path, err), d.Close())
	}
	return d, nil
}

// OpenExisting locks a directory that a node has already run on. It does not count a start.
func OpenExisting(path string) (*Dir, error) {
	d := &Dir{path: path}
	if err := d.openExisting(); err != nil {
		return nil, errors.Join(fmt.Errorf("open data directory %s: %w", path, err), d.Close())
	}
	return d, nil
}

// InMemory returns a Dir that has the identity of a new store and writes nothing to disk.
func InMemory(name string) *Dir {
	return &Dir{inMemory: true, ident: newIdent().started(name)}
}

// String returns the name of the directory for use in messages.
func (d *Dir) String() string {
	if d.inMemory {
		return "in memory"
	}
	return filepath.Clean(d.path)
}

func (d *Dir) requireFiles(names ...string) error {
	for _, name := range names {
		if !isFile(d.file(name)) {
			return fmt.Errorf("it has no file %s: no node has run on it", name)
		}
	}
	return nil
}

func (d *Dir) openExisting() (err error) {
	if err := d.refuseUnfinishedRestore(); err != nil {
		return err
	}
	if err := d.requireFiles(formatFile, identFile); err != nil {
		return err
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

// createAndLock creates the directory if it is missing, and locks it.
func (d *Dir) createAndLock() error {
	if err := os.MkdirAll(d.path, 0o700); err != nil {
		return err
	}
	// The directory's entry in its parent must survive a crash too.
	if err := atomicfile.SyncDir(filepath.Dir(filepath.Clean(d.path))); err != nil {
		return err
	}
	return d.takeLock()
}

func (d *Dir) open(name string) error {
	if err := d.createAndLock(); err != nil {
		return err
	}
	if err := d.refuseUnfinishedRestore(); err != nil {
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

// CountStart durably records this start in the ident file. It first saves the data key if Unlock found it new or wrapped
// with an old key, and writes the FORMAT file of a new directory.
func (d *Dir) CountStart() error {
	err := d.saveDataKey(d.encryption)
	if err == nil && d.format == 0 {
		err = d.writeFormat(plainFormat)
	}
	if err == nil {
		err = d.replaceIdent(d.Ident())
	}
	if err != nil {
		return fmt.Errorf("open data directory %s: %w", d.path, err)
	}
	return nil
}

// Ident returns the identity of the directory's store.
func (d *Dir) Ident() Ident {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.ident
}

// TLSDir returns the directory in which earlier releases kept the node's certificate. A start removes it.
func (d *Dir) TLSDir() string { return d.file(tlsDir) }

// EtcdDir returns the directory of the etcd member's database.
func (d *Dir) EtcdDir() string { return d.file(etcdDir) }

// PebbleDir returns the directory of the database that holds the shards.
func (d *Dir) PebbleDir() string { return d.file(pebbleDir) }

// MarkFormed durably records that the store's shards have been created.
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

// Adopt records the id of the cluster that has admitted this store. A store that already has shards cannot change its cluster.
func (d *Dir) Adopt(clusterID string) error {
	ident := d.Ident()
	switch {
	case ident.ClusterID == clusterID:
		return nil
	case ident.Formed:
		return fmt.Errorf("join cluster %s: the store in %s belongs to cluster %s", clusterID, d.path, ident.ClusterID)
	case !isID(clusterID):
		return fmt.Errorf("join cluster: %q is not a valid cluster id", clusterID)
	}
	ident.ClusterID = clusterID
	if err := d.replaceIdent(ident); err != nil {
		return fmt.Errorf("join cluster %s: %w", clusterID, err)
	}
	return nil
}

// BeginRescue durably marks the directory so that no node can start on it until EndRescue.
func (d *Dir) BeginRescue() error {
	return d.writeFile(rescueFile, []byte("carillon cluster rescue has begun here and has to be finished\n"))
}

// EndRescue durably removes the mark that BeginRescue set.
func (d *Dir) EndRescue() error {
	if err := os.Remove(d.file(rescueFile)); err != nil {
		return err
	}
	return atomicfile.SyncDir(d.path)
}

// RescueBegun reports whether a rescue has been started and not finished.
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

// Close releases the lock on the directory. It may be called more than once.
func (d *Dir) Close() error {
	if d.lock == nil {
		return nil
	}
	err := d.lock.Close()
	d.lock = nil
	return err
}

func (d *Dir) file(name string) string { return filepath.Join(d.path, name) }

func (d *Dir) writeFormat(format int) error {
	if err := d.writeFile(formatFile, []byte(strconv.Itoa(format)+"\n")); err != nil {
		return err
	}
	d.format = format
	return nil
}

// checkFormat reads the directory's format, and refuses one that this binary cannot read.
func (d *Dir) checkFormat() error {
	content, err := os.ReadFile(d.file(formatFile))
	if errors.Is(err, fs.ErrNotExist) {
		found, err := d.firstPresent(identFile, etcdDir, pebbleDir)
		if err != nil {
			return err
		}
		if found != "" {
			return Damaged(fmt.Errorf("it holds %s but no file %s; it is not a data directory, or it is damaged; check --data", found, formatFile))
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
	if format > newestFormat {
		return fmt.Errorf("%w: %d, and this binary reads up to %d; run the version of carillon that wrote it, or a newer one",
			ErrNewerFormat, format, newestFormat)
	}
	d.format = format
	return nil
}

func (d *Dir) readIdent() (Ident, error) {
	content, err := os.ReadFile(d.file(identFile))
	if errors.Is(err, fs.ErrNotExist) {
		found, err := d.firstPresent(etcdDir, pebbleDir)
		if err != nil {
			return Ident{}, err
		}
		if found != "" {
			return Ident{}, Damaged(fmt.Errorf("%w: it holds %s but no file %s; restore that file", ErrIdentLost, found, identFile))
		}
		return newIdent(), nil
	}
	if err != nil {
		return Ident{}, err
	}
	ident, err := decodeIdent(content)
	if err != nil {
		return Ident{}, Damaged(fmt.Errorf("%w: file %s: %w; restore that file", ErrIdentLost, identFile, err))
	}
	return ident, nil
}

// firstPresent returns the first of names that is a file or a non-empty directory, or "" if there is none.
func (d *Dir) firstPresent(names ...string) (string, error) {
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

// writeFile replaces a file atomically and durably: after a crash it has either the old or the new content.
func (d *Dir) writeFile(name string, content []byte) error {
	if d.inMemory {
		return nil
	}
	if err := atomicfile.Write(d.file(name), content, 0o600); err != nil {
		return fmt.Errorf("write %s: %w", name, err)
	}
	return nil
}
