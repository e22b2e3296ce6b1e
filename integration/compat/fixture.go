package main

import (
	"context"
	"os"
	"path/filepath"
	"strings"

	"google.golang.org/protobuf/reflect/protoregistry"
)

// The files of a fixture. All archives hold the same state. Version 0.1.0 had neither encryption nor backups, and
// 0.2.0 had no continuous archive.
const (
	// killedArchive is the data directory after kill -9. Its newest state is only in the write-ahead logs.
	killedArchive = "data-killed.zip"
	// stoppedArchive is that directory after a further start and an orderly stop.
	stoppedArchive = "data-stopped.zip"
	// encryptedArchive is that directory after it was encrypted, started with its key, and killed.
	encryptedArchive = "data-encrypted.zip"
	// restoredArchive is the directory that the release restored from backupArchive. It is in quarantine.
	restoredArchive = "data-restored.zip"
	// continuousArchive is what the node of killedArchive had archived since its first start.
	continuousArchive = "archive.zip"

	backupArchive          = "backup.zip"
	encryptedBackupArchive = "backup-encrypted.zip"
	reportFile             = "data-report.json"
)

// A fixture is the data that a release wrote, together with a binary to run on it.
type fixture struct {
	report
	// dir is the release's directory in testdata.
	dir    string
	schema *protoregistry.Files
	// binary is the release while the fixture is recorded, and the current version in tests.
	binary string
}

// A report is what the released binary said about the fixture.
type report struct {
	// Level is the state machine level of the data.
	Level int `json:"level"`
	// Token authenticates all calls. It is empty if the release had no authentication.
	Token string `json:"token"`
	// ArchiveKey is the age identity that decrypts continuousArchive, and ArchiveHistory is the id of its only history.
	ArchiveKey     string `json:"archiveKey"`
	ArchiveHistory string `json:"archiveHistory"`
	// Requests are the reads and retries, by name, that observe makes besides those that all releases have. They are stored
	// here so that a later release can add its own.
	Requests map[string]request `json:"requests"`
	// Observations is the result of observe.
	Observations object `json:"observations"`
	// OpenLeases are the leases that workers still hold.
	OpenLeases []object `json:"openLeases"`
	// DefaultLeases are further leases that workers hold, by their queues. runPendingWork leaves them alone.
	DefaultLeases object `json:"defaultLeases"`
	// InFlight describes clusterArchive.
	InFlight *inFlight `json:"inFlight"`
	// Deliveries is the result of runPendingWork.
	Deliveries object `json:"deliveries"`
	// RestoredDeliveries is the result of runRestoredWork.
	RestoredDeliveries object `json:"restoredDeliveries"`
}

// newFixture returns a fixture with an empty report for a release whose baselines are in dir.
func newFixture(dir string) (*fixture, error) {
	schema, err := releasedSchema(filepath.Join(dir, "proto.binpb.gz"))
	return &fixture{dir: dir, schema: schema}, err
}

func (f *fixture) path(file string) string { return filepath.Join(f.dir, file) }

// run runs a command of the binary.
func (f *fixture) run(ctx context.Context, args ...string) error {
	_, err := output(ctx, "", f.binary, args...)
	return err
}

// restore runs backup restore into a plaintext directory. Before level 4, a backup does not say whether its cluster was encrypted.
func (f *fixture) restore(ctx context.Context, dir string, flags ...string) error {
	args := append([]string{"backup", "restore", "--data", dir}, flags...)
	if f.Level < 4 {
		args = append(args, "--allow-unencrypted")
	}
	return f.run(ctx, args...)
}

// writeKey writes the key of the encrypted archives to a file in dir, and returns the flag that names the file.
func writeKey(dir string) (flag string, err error) {
	path := filepath.Join(dir, "key")
	return "--encryption-key-file=" + path, os.WriteFile(path, []byte(strings.Repeat("0123456789abcdef", 4)), 0o600)
}
