package datadir

import (
	"context"
	"errors"
	"fmt"
	"os"

	"github.com/carillon-scheduler/carillon/store"
)

// The FORMAT file decides whether a directory is encrypted. DATAKEY is always written first, and is ignored until FORMAT says so.

// Encryption is the state of a directory's encryption. The zero value is that of an unencrypted directory.
type Encryption struct {
	// wrapping is the first key of the key file.
	dataKey, wrapping secretKey
	// storedID is the id of the key that unwrapped the data key. It is empty if the data key is new.
	storedID string
}

// Unlock checks the key file against the directory and unwraps the data key, or generates one for a new directory. It writes
// nothing: CountStart saves a new data key, or completes a key rotation.
func (d *Dir) Unlock(file KeyFile) (Encryption, error) {
	e, converting, err := d.unlock(file)
	switch {
	case err != nil:
	case converting:
		err = fmt.Errorf("its encryption was interrupted; finish it: %s", d.enableCommand(file))
	case e.Enabled() && e.storedID == "" && isFile(d.file(identFile)):
		err = fmt.Errorf("%w: it holds unencrypted data; start without --encryption-key-file, or encrypt it first: %s",
			ErrEncryptionKey, d.enableCommand(file))
	}
	if err != nil {
		return Encryption{}, fmt.Errorf("open data directory %s: %w", d.path, err)
	}
	d.encryption = e
	return e, nil
}

func (d *Dir) enableCommand(file KeyFile) string {
	return fmt.Sprintf("carillon encryption enable --data %s --encryption-key-file %s", d.path, file.path)
}

func (d *Dir) unlock(file KeyFile) (e Encryption, converting bool, err error) {
	if len(file.keys) > 0 {
		e = Encryption{dataKey: newDataKey(), wrapping: file.keys[0]}
	}
	if d.format != encryptedFormat {
		return e, false, nil
	}
	wrapped, err := d.readWrappedKey()
	if err != nil {
		return e, false, err
	}
	e.storedID = wrapped.KeyID
	e.dataKey, err = wrapped.unwrap(file)
	return e, wrapped.Converting, err
}

// Enabled reports whether the store is encrypted.
func (e *Encryption) Enabled() bool { return e.dataKey.bytes != nil }

// Key derives a 32-byte key for purpose from the data key. It returns nil if the store is not encrypted.
func (e *Encryption) Key(purpose string) []byte {
	if !e.Enabled() {
		return nil
	}
	return e.dataKey.derive("carillon purpose " + purpose)
}

// StoreKey returns the value for store.Options.EncryptionKey.
func (e *Encryption) StoreKey() []byte {
	if !e.Enabled() {
		return nil
	}
	return e.dataKey.derive("carillon store")
}

// ReplacedKeyID returns the id of the old key if CountStart completes a key rotation, and "" otherwise.
func (e *Encryption) ReplacedKeyID() string {
	if !e.Enabled() || e.storedID == e.wrapping.id() {
		return ""
	}
	return e.storedID
}

// saveDataKey durably wraps the data key with the first key of the key file, unless that is already so. It thereby marks a new
// directory as encrypted, or completes a key rotation.
func (d *Dir) saveDataKey(e Encryption) error {
	if !e.Enabled() || e.storedID == e.wrapping.id() {
		return nil
	}
	return d.writeDataKey(e, false)
}

func (d *Dir) writeDataKey(e Encryption, converting bool) error {
	content, err := wrapKey(e.dataKey, e.wrapping, converting)
	if err == nil {
		err = d.writeFile(dataKeyFile, content)
	}
	if err == nil && d.format != encryptedFormat {
		err = d.writeFormat(encryptedFormat)
	}
	if err != nil {
		return fmt.Errorf("save the data key: %w", err)
	}
	return nil
}

// Encrypt encrypts the store of an existing directory, or finishes an interrupted attempt. For an encrypted directory it only
// completes a key rotation. options are used to check the store before and afterwards.
func (d *Dir) Encrypt(ctx context.Context, file KeyFile, options store.Options) error {
	e, converting, err := d.unlock(file)
	switch {
	case err != nil:
		return err
	case !e.Enabled():
		return errors.New("encryption-key-file: is required")
	case e.storedID != "" && !converting:
		return d.saveDataKey(e)
	}
	if err := d.checkSpaceToEncrypt(); err != nil {
		return err
	}
	check := func() error { return store.Inspect(d.PebbleDir(), options, func(store.Source) error { return nil }) }
	if !converting {
		if err := check(); err != nil {
			return err
		}
		if err := d.writeDataKey(e, true); err != nil {
			return err
		}
	}
	options.EncryptionKey = e.StoreKey()
	if err := store.Encrypt(ctx, d.PebbleDir(), options); err != nil {
		return fmt.Errorf("%w; the node will not start until this command has been run again", err)
	}
	if err := check(); err != nil {
		return err
	}
	return d.writeDataKey(e, false)
}

// checkSpaceToEncrypt returns an error unless a copy of the store's largest file fits on the disk.
func (d *Dir) checkSpaceToEncrypt() error {
	entries, err := os.ReadDir(d.PebbleDir())
	if err != nil && !errors.Is(err, os.ErrNotExist) {
		return err
	}
	var largest int64
	for _, entry := range entries {
		info, err := entry.Info()
		if err != nil {
			return err
		}
		largest = max(largest, info.Size())
	}
	free, total, err := store.DiskSpace(d.PebbleDir())
	if err != nil {
		return nil // as in CheckFreeSpace
	}
	return requireSpaceToEncrypt(uint64(largest), free, total)
}

func requireSpaceToEncrypt(largestFile, free, total uint64) error {
	needed := largestFile + minFreeBytes
	if total == 0 || free >= needed {
		return nil
	}
	return fmt.Errorf("its disk has %d MiB free, and encrypting needs %d MiB; free space or enlarge the disk, and run this command again",
		free>>20, (needed+1<<20-1)>>20)
}

// EncryptionStatus describes a directory's encryption.
type EncryptionStatus struct {
	// KeyID is the id of the key that unlocks the directory. It is empty if the directory is not encrypted.
	KeyID string
	// Converting is set while Encrypt is running, or if it was interrupted.
	Converting bool
}

// ReadEncryptionStatus needs no key and takes no lock, so a node may be running on the directory.
func ReadEncryptionStatus(path string) (EncryptionStatus, error) {
	d := &Dir{path: path}
	var wrapped wrappedKey
	err := d.requireFiles(formatFile)
	if err == nil {
		err = d.checkFormat()
	}
	if err == nil && d.format == encryptedFormat {
		wrapped, err = d.readWrappedKey()
	}
	if err != nil {
		return EncryptionStatus{}, fmt.Errorf("read data directory %s: %w", path, err)
	}
	return EncryptionStatus{KeyID: wrapped.KeyID, Converting: wrapped.Converting}, nil
}
