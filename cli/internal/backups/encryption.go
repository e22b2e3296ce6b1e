package backups

import (
	"context"
	"errors"

	"github.com/carillon-scheduler/carillon/backup/archive"
	"github.com/carillon-scheduler/carillon/cli/internal/cmd"
	"github.com/carillon-scheduler/carillon/client"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// readControl calls add for each control record of a cluster or a backup.
type readControl func(ctx context.Context, add func(*carillonv1.ControlRecord) error) error

func controlOf(api *client.Client) readControl {
	return func(ctx context.Context, add func(*carillonv1.ControlRecord) error) error {
		return exportControl(ctx, api, add)
	}
}

func isEncryptedAtRest(ctx context.Context, read readControl) (isEncrypted bool, err error) {
	err = read(ctx, func(record *carillonv1.ControlRecord) error {
		isEncrypted = isEncrypted || archive.ShowsEncryptionAtRest(record)
		return nil
	})
	return isEncrypted, err
}

// checkPlaintextBackup refuses to back up an encrypted cluster without a key, unless that is allowed.
func checkPlaintextBackup(ctx context.Context, c *cmd.Call) error {
	if c.Bool("allow-unencrypted") {
		return nil
	}
	if isEncrypted, err := isEncryptedAtRest(ctx, controlOf(c.Client)); err != nil || !isEncrypted {
		return err
	}
	return errors.New("the cluster is encrypted at rest, but this backup would be plaintext; " +
		"pass --encryption-key-file or --recipient, or --allow-unencrypted if you want plaintext")
}

// checkPlaintextUndelete refuses to copy the jobs of an encrypted cluster into one that is not, unless that is allowed.
func checkPlaintextUndelete(ctx context.Context, c *cmd.Call, source readControl) error {
	if wasEncrypted, err := isEncryptedAtRest(ctx, source); err != nil || !wasEncrypted || c.Bool("allow-unencrypted") {
		return err
	}
	if isEncrypted, err := isEncryptedAtRest(ctx, controlOf(c.Client)); err != nil || isEncrypted {
		return err
	}
	return errors.New("the backup is of a cluster that was encrypted at rest, but this cluster would store its jobs as plaintext; " +
		"check --addr, or pass --allow-unencrypted if you want plaintext")
}
