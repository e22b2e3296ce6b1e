package node

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"

	"github.com/carillon-scheduler/carillon/internal/base/nodeerr"
	"github.com/carillon-scheduler/carillon/node/internal/datadir"
	"github.com/carillon-scheduler/carillon/store"
)

// EncryptDataDir encrypts the data directory of a stopped node with the first key in keyFile. If it is interrupted, no node starts
// on the directory until it has been called again. For an encrypted directory it only completes a key rotation.
func EncryptDataDir(ctx context.Context, dataDir, keyFile string, logger *slog.Logger) (EncryptionStatus, error) {
	keys, err := datadir.LoadKeyFile(keyFile)
	if err != nil {
		return EncryptionStatus{}, err
	}
	if err := keys.CheckLocation(dataDir, logger); err != nil {
		return EncryptionStatus{}, err
	}
	dir, err := datadir.OpenExisting(dataDir)
	if errors.Is(err, nodeerr.ErrDataDirInUse) {
		return EncryptionStatus{}, fmt.Errorf("%w; stop the node first", err)
	} else if err != nil {
		return EncryptionStatus{}, err
	}
	if err := errors.Join(dir.Encrypt(ctx, keys, store.Options{Logger: logger}), dir.Close()); err != nil {
		return EncryptionStatus{}, fmt.Errorf("encrypt data directory %s: %w", dataDir, err)
	}
	return encryptionStatus(dataDir, keys.IDs())
}

// EncryptionStatus describes the encryption of a data directory.
type EncryptionStatus struct {
	// State is "unencrypted", "encrypted", or "encrypting" if EncryptDataDir is running or was interrupted.
	State string `json:"state"`
	// KeyID identifies the key that unlocks the directory. It is not secret.
	KeyID string `json:"keyId,omitempty"`
	// KeyFile says where the key file has that key: "current" if it is the first, "previous" if the next start will rotate it, and
	// "missing" if nowhere. It is empty without a key file or without encryption.
	KeyFile string `json:"keyFile,omitempty"`
}

// ReadEncryptionStatus describes a data directory, on which a node may be running. keyFile is optional.
func ReadEncryptionStatus(dataDir, keyFile string) (EncryptionStatus, error) {
	keys, err := datadir.LoadKeyFile(keyFile)
	if err != nil {
		return EncryptionStatus{}, err
	}
	return encryptionStatus(dataDir, keys.IDs())
}

func encryptionStatus(dataDir string, keyIDs []string) (EncryptionStatus, error) {
	stored, err := datadir.ReadEncryptionStatus(dataDir)
	if err != nil {
		return EncryptionStatus{}, err
	}
	if stored.KeyID == "" {
		return EncryptionStatus{State: "unencrypted"}, nil
	}
	status := EncryptionStatus{State: "encrypted", KeyID: stored.KeyID}
	if stored.Converting {
		status.State = "encrypting"
	}
	switch position := slices.Index(keyIDs, stored.KeyID); {
	case position == 0:
		status.KeyFile = "current"
	case position > 0:
		status.KeyFile = "previous"
	case len(keyIDs) > 0:
		status.KeyFile = "missing"
	}
	return status, nil
}
