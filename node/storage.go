package node

import (
	"github.com/carillon-scheduler/carillon/node/internal/datadir"
	"github.com/carillon-scheduler/carillon/node/lineage"
	"github.com/carillon-scheduler/carillon/node/replica"
	"github.com/carillon-scheduler/carillon/store"
)

// openDir locks and checks the data directory. A node in memory gets the identity of a new one.
func (n *Node) openDir() (err error) {
	if n.cfg.InMemory {
		n.dir, n.lineage = datadir.InMemory(n.cfg.Name), lineage.New()
		return nil
	}
	keyFile, err := n.secrets.keys()
	if err != nil {
		return err
	}
	if err := keyFile.CheckLocation(n.cfg.DataDir, n.logger); err != nil {
		return err
	}
	if n.dir, err = datadir.Lock(n.cfg.DataDir, n.cfg.Name); err != nil {
		return err
	}
	if n.keys, err = n.dir.Unlock(keyFile); err != nil {
		return err
	}
	if err := n.inspectDir(); err != nil {
		return err
	}
	return n.dir.WritePID()
}

// openStore opens the store for writing.
func (n *Node) openStore() (err error) {
	if id := n.keys.ReplacedKeyID(); id != "" {
		n.logger.Info("rotated the encryption key; this node no longer needs the old one", "old_key_id", id)
	}
	n.local.Engine, err = replica.OpenStore(n.dir.PebbleDir(), n.storeOptions())
	return err
}

func (n *Node) storeOptions() store.Options {
	options := store.Options{
		CacheBytes: n.cfg.CacheBytes, MemTableBytes: uint64(n.cfg.MemTableBytes), Logger: n.logger, OnFatal: n.terminator.StorageFailed,
		EncryptionKey: n.keys.StoreKey(),
	}
	if n.cfg.InMemory {
		options.FS = store.NewMemoryFS()
	}
	return options
}
