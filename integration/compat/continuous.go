package main

import (
	"context"
	"os"
	"path/filepath"
	"time"

	"filippo.io/age"
)

// A continuousBackup is a directory with a continuous archive, which is encrypted with the fixture's key.
type continuousBackup struct {
	fixture *fixture
	// serveFlags make a server write to the archive, and readFlags let a backup command read it.
	serveFlags, readFlags []string
}

// continuousBackup returns the archive in dir. It writes the key to a file in scratch.
func (f *fixture) continuousBackup(dir, scratch string) (*continuousBackup, error) {
	identity, err := age.ParseX25519Identity(f.ArchiveKey)
	if err != nil {
		return nil, err
	}
	keyFile := filepath.Join(scratch, "archive.key")
	return &continuousBackup{
		fixture:    f,
		serveFlags: []string{"--archive-to", dir, "--archive-recipient", identity.Recipient().String(), "--archive-every", "1s"},
		readFlags:  []string{"--from", dir, "--encryption-key-file", keyFile},
	}, os.WriteFile(keyFile, []byte(f.ArchiveKey), 0o600)
}

// restore verifies the archive, which replays all of it, and restores one moment into a data directory.
func (b *continuousBackup) restore(ctx context.Context, at, dir string) error {
	if err := b.fixture.run(ctx, append([]string{"backup", "verify"}, b.readFlags...)...); err != nil {
		return err
	}
	return b.fixture.restore(ctx, dir, append([]string{"--at", at}, b.readFlags...)...)
}

// awaitArchived waits until the recovery point has reached the clock, and returns the id of the archive's history.
func awaitArchived(s *server) (history string) {
	parse := func(value any) time.Time {
		text, _ := value.(string)
		parsed, _ := time.Parse(time.RFC3339, text) // An absent time is the earliest.
		return parsed
	}
	now := parse(field(s.call("ClusterService.GetClock", `{}`), "clock", "time"))
	s.await("the log is archived", func() bool {
		status := s.call("ClusterService.GetCluster", `{}`)["archive"]
		history, _ = field(status, "history").(string)
		return !parse(field(status, "recoveryPoint")).Before(now) && field(status, "heldLogBytes") == nil
	})
	return history
}
