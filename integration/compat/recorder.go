package main

import (
	"context"
	"encoding/json"
	"errors"
	"os"
	"path/filepath"
	"syscall"

	"filippo.io/age"
)

// A recorder has a released binary write a fixture.
type recorder struct {
	*fixture
	scratch    string
	keyFlag    string
	continuous *continuousBackup
}

// recordFixture builds the tree's binary, has it write every kind of state, and saves the archives and the report in dir.
func recordFixture(ctx context.Context, t *tree, dir string) (err error) {
	r := &recorder{scratch: t.scratch}
	if r.fixture, err = newFixture(dir); err != nil {
		return err
	}
	if r.binary, err = t.build(ctx); err != nil {
		return err
	}
	if r.keyFlag, err = writeKey(t.scratch); err != nil {
		return err
	}
	//lint:ignore SA1019 This is the kind of key that cluster init writes.
	identity, err := age.GenerateX25519Identity()
	if err != nil {
		return err
	}
	r.ArchiveKey = identity.String()
	if r.continuous, err = r.continuousBackup(r.workDir(continuousArchive), t.scratch); err != nil {
		return err
	}
	for _, step := range []func(context.Context) error{
		r.recordKilled, r.recordStopped, r.recordEncrypted, r.recordRestored, r.recordContinuous, r.recordKilledInSplit, r.recordKilledCluster,
	} {
		if err := step(ctx); err != nil {
			return err
		}
	}
	text, err := json.MarshalIndent(r.report, "", " ")
	if err != nil {
		return err
	}
	return os.WriteFile(r.path(reportFile), append(text, '\n'), 0o644)
}

// workDir returns the directory that save turns into an archive.
func (r *recorder) workDir(archive string) string { return filepath.Join(r.scratch, archive+".d") }

func (r *recorder) save(archive string) error { return pack(r.path(archive), r.workDir(archive)) }

// recordKilled creates the state, backs it up, and observes it.
func (r *recorder) recordKilled(ctx context.Context) error {
	dir := r.workDir(killedArchive)
	r.Requests = map[string]request{}
	err := r.serve(ctx, dir, fixtureStart, syscall.SIGTERM, func(s *server) {
		awaitArchived(s) // The first bases are empty, so a verification replays every command.
		populateAccess(s, &r.report)
		populateBeforeOutage(s)
		failWatchedJob(s, "before-the-connector")
	}, append(r.continuous.serveFlags, "--shards", "2")...)
	if err != nil {
		return err
	}
	if err := r.runConnector(ctx, dir); err != nil {
		return err
	}
	err = r.serve(ctx, dir, fixtureOutageEnd, os.Kill, func(s *server) {
		populateKeyedJobs(s, &r.report)
		populateTimeouts(s, &r.report)
		populateBulkTasks(s, &r.report)
		populateRecurringFeatures(s)
		populateConsumers(s, &r.report)
		populateLogs(s, &r.report)
		populateSequences(s, &r.report)
		populateWorkflows(s, &r.report)
		populateReusedID(s, &r.report)
		populateJournals(s, &r.report)
		populateSignals(s, &r.report)
		populateChildren(s, &r.report)
		populateExactKeyLimits(s, &r.report)
		populateCleanupAndUpgradeWait(s, &r.report)
		populateScheduleSet(s)
		populateStoppedConnector(s, &r.report)
		populateStepOutcomes(s, &r.report)
		populateDefaults(s, &r.report)
		populateSplit(s, &r.report)
		r.OpenLeases = append(r.OpenLeases, populateAfterOutage(s)...)
		observeWhenSettled(s, r.Requests)
		r.backUp(s, backupArchive)
		r.backUp(s, encryptedBackupArchive, r.keyFlag)
		r.Level, r.Observations = level(s), observeWhenSettled(s, r.Requests)
		r.ArchiveHistory = awaitArchived(s)
	}, r.continuous.serveFlags...)
	if err != nil {
		return err
	}
	return errors.Join(r.save(killedArchive), r.save(backupArchive), r.save(encryptedBackupArchive))
}

// runConnector is the only start with a connector, which would otherwise change the state while that is observed.
func (r *recorder) runConnector(ctx context.Context, dir string) error {
	n, err := newNotifier(r.scratch)
	if err != nil {
		return err
	}
	flags := append(r.continuous.serveFlags, n.serveFlag)
	return r.serve(ctx, dir, connectorStart, syscall.SIGTERM, func(s *server) { populateConnector(s, n) }, flags...)
}

func (r *recorder) backUp(s *server, archive string, flags ...string) {
	args := []string{"backup", "create", "--addr", s.url(), "--token", r.Token, "--to", r.workDir(archive)}
	if err := r.run(s.ctx, append(args, flags...)...); err != nil {
		s.fail("%w", err)
	}
}

func (r *recorder) expectUnchanged(s *server) { expectObservations(s, &r.report) }

func (r *recorder) recordStopped(ctx context.Context) error {
	dir := r.workDir(stoppedArchive)
	if err := unpack(r.path(killedArchive), dir); err != nil {
		return err
	}
	if err := r.serve(ctx, dir, fixtureEnd, syscall.SIGTERM, r.expectUnchanged); err != nil {
		return err
	}
	if err := r.save(stoppedArchive); err != nil {
		return err
	}
	return r.serve(ctx, dir, fixtureEnd, syscall.SIGTERM, func(s *server) { r.Deliveries = runPendingWork(s, r.OpenLeases) })
}

func (r *recorder) recordEncrypted(ctx context.Context) error {
	dir := r.workDir(encryptedArchive)
	if err := unpack(r.path(stoppedArchive), dir); err != nil {
		return err
	}
	if err := r.run(ctx, "encryption", "enable", "--data", dir, r.keyFlag); err != nil {
		return err
	}
	if err := r.serve(ctx, dir, fixtureEnd, os.Kill, r.expectUnchanged, r.keyFlag); err != nil {
		return err
	}
	return r.save(encryptedArchive)
}

func (r *recorder) recordRestored(ctx context.Context) error {
	dir := r.workDir(restoredArchive)
	if err := r.run(ctx, "backup", "restore", "--from", r.workDir(backupArchive), "--data", dir); err != nil {
		return err
	}
	if err := r.save(restoredArchive); err != nil {
		return err
	}
	return r.serve(ctx, dir, fixtureEnd, syscall.SIGTERM, func(s *server) { r.RestoredDeliveries = runRestoredWork(s, &r.report) })
}

// recordContinuous saves the continuous archive, and checks that the release restores the same state from it as from a backup.
func (r *recorder) recordContinuous(ctx context.Context) error {
	dir := filepath.Join(r.scratch, "replayed")
	if err := errors.Join(r.save(continuousArchive), r.continuous.restore(ctx, "latest", dir)); err != nil {
		return err
	}
	return r.serve(ctx, dir, fixtureEnd, syscall.SIGTERM, func(s *server) {
		expectDeliveries(s, r.RestoredDeliveries, runRestoredWork(s, &r.report))
	})
}

// observeWhenSettled waits for background tasks and counts: it observes until the result has not changed for 10 rounds.
func observeWhenSettled(s *server, further map[string]request) object {
	var last object
	unchanged := 0
	s.await("the state has settled", func() bool {
		seen := observe(s, further)
		if unchanged++; len(differences("", last, seen)) > 0 {
			last, unchanged = seen, 0
		}
		return unchanged == 10
	})
	for name, response := range last {
		if field(response, "errorCode") != nil {
			s.fail("%s: %v", name, response)
		}
	}
	return last
}
