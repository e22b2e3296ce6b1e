package node

import (
	"cmp"
	"errors"
	"fmt"
	"path/filepath"
	"strings"
	"time"

	"github.com/carillon-scheduler/carillon/backup/archive"
	"github.com/carillon-scheduler/carillon/backup/objstore"
)

// Archive configures the continuous backup; see docs/operations/backup.md. Zero durations and sizes select the defaults.
type Archive struct {
	// To is a directory or s3://BUCKET/PREFIX, and must be the same on every node. If it is empty, only Off has an effect.
	To string
	// Recipients are the age public keys to which the archive is encrypted. An encrypted data directory needs at least one.
	Recipients []string
	// Retention is how far back the archive can restore.
	Retention time.Duration
	// Every is the interval between uploads of the log, and BaseEvery that between snapshots of each shard.
	Every, BaseEvery time.Duration
	// LogBytes limits the log that this node keeps on disk until it has been archived.
	LogBytes int64
	// S3Endpoint, S3Region and S3Profile override the AWS environment variables and configuration files. S3UseRole takes the
	// credentials from the role of the instance, container or pod.
	S3Endpoint, S3Region, S3Profile string
	S3UseRole                       bool
	// Off ends the continuous backup. Without it, a cluster that has archived raises an alarm on every node that lacks To.
	Off bool
}

func (a Archive) withDefaults() Archive {
	a.Retention, a.LogBytes = cmp.Or(a.Retention, 7*24*time.Hour), cmp.Or(a.LogBytes, 4<<30)
	a.Every, a.BaseEvery = cmp.Or(a.Every, 5*time.Second), cmp.Or(a.BaseEvery, 24*time.Hour)
	return a
}

// heldLogBytes returns the budget of the replicas' holds, which is 0 without an archive.
func (a Archive) heldLogBytes() uint64 {
	if a.To == "" {
		return 0
	}
	return uint64(a.withDefaults().LogBytes)
}

// location parses To without connecting. A directory is made absolute, because the cluster records it.
func (a Archive) location(warn func(format string, args ...any)) (objstore.Location, error) {
	location, err := objstore.ParseLocation(a.To, objstore.S3Options{
		Endpoint: a.S3Endpoint, Region: a.S3Region, Profile: a.S3Profile, UseRole: a.S3UseRole, Warn: warn,
	})
	if err != nil {
		return nil, errors.New(strings.ReplaceAll(err.Error(), " --s3-", " --archive-s3-"))
	}
	if dir, ok := location.(objstore.Directory); ok {
		path, err := filepath.Abs(string(dir))
		return objstore.Directory(path), err
	}
	return location, nil
}

func (a Archive) keys() (archive.Keys, error) {
	if len(a.Recipients) == 0 {
		return archive.Keys{}, nil
	}
	return archive.ParseRecipients(a.Recipients)
}

// validateArchive checks the settings of the continuous backup, if there is one.
func (c *Config) validateArchive() error {
	a := c.Archive.withDefaults()
	switch {
	case a.To == "":
		return nil
	case a.Off:
		return errors.New("archive-off: cannot be combined with archive-to; remove one of them")
	case c.InMemory:
		return errors.New("archive-to: an in-memory node cannot be archived")
	case a.Retention < time.Hour || a.Retention > 3660*24*time.Hour:
		return fmt.Errorf("archive-retention: must be between 1h and 87840h (3,660 days), got %v", a.Retention)
	case a.Every < 100*time.Millisecond || a.Every > 30*time.Second:
		return fmt.Errorf("archive-every: must be between 100ms and 30s, got %v", a.Every)
	case a.BaseEvery < time.Second || a.BaseEvery > 366*24*time.Hour:
		return fmt.Errorf("archive-base-every: must be between 1s and 8784h (366 days), got %v", a.BaseEvery)
	case a.LogBytes < 1<<20 || a.LogBytes > 1<<40:
		return fmt.Errorf("archive-log-bytes: must be between %d (1 MiB) and %d (1 TiB), got %d", 1<<20, int64(1<<40), a.LogBytes)
	case len(a.Recipients) == 0 && c.Security.EncryptionKeyFile != "":
		return errors.New("archive-recipient: is required, because the archive of an encrypted data directory would otherwise be unencrypted; " +
			"create a key with age-keygen, and give its public key")
	}
	if _, err := a.keys(); err != nil {
		return fmt.Errorf("archive-recipient: %w", err)
	}
	location, err := a.location(nil)
	if err != nil {
		return fmt.Errorf("archive-to: %w", err)
	}
	if dir, ok := location.(objstore.Directory); ok && isWithin(string(dir), c.DataDir) {
		return fmt.Errorf("archive-to: %s is in the data directory, and would be lost with it", a.To)
	}
	return nil
}

// isWithin reports whether an absolute path is dir or lies below it.
func isWithin(path, dir string) bool {
	dir, err := filepath.Abs(dir)
	if err != nil {
		return false
	}
	relative, err := filepath.Rel(dir, path)
	return err == nil && filepath.IsLocal(relative)
}
