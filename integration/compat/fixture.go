package main

import (
	"context"
	"encoding/json"
	"errors"
	"os"
	"path/filepath"
	"strings"
	"syscall"
)

// The files of the data directory fixture, in baselineDir. Both archives hold the same state.
const (
	// killedArchive is the directory after kill -9. Its newest state is only in the write-ahead logs.
	killedArchive = "data-killed.zip"
	// stoppedArchive is the directory after a further start and an orderly stop.
	stoppedArchive = "data-stopped.zip"
	reportFile     = "data-report.json"
)

// A report is what the released binary said about the fixture.
type report struct {
	// Observations is the result of observe.
	Observations object `json:"observations"`
	// OpenLeases are the leases that workers still hold.
	OpenLeases []object `json:"openLeases"`
	// Deliveries is the result of runPendingWork.
	Deliveries object `json:"deliveries"`
}

// recordFixture builds the tree's binary, has it write a data directory with every kind of state, and saves the directory.
func recordFixture(ctx context.Context, t *tree, baselines string) error {
	binary, err := t.build(ctx)
	if err != nil {
		return err
	}
	var r report
	dir := filepath.Join(t.scratch, "data")
	sessions := []struct {
		clock   string
		script  func(*server)
		signal  os.Signal
		archive string
	}{
		{fixtureStart, populateBeforeOutage, syscall.SIGTERM, ""},
		{fixtureOutageEnd, func(s *server) {
			r.OpenLeases = populateAfterOutage(s)
			r.Observations = observeWhenSettled(s)
		}, os.Kill, killedArchive},
		{fixtureEnd, func(s *server) { expectObservations(s, r.Observations) }, syscall.SIGTERM, stoppedArchive},
		{fixtureEnd, func(s *server) { r.Deliveries = runPendingWork(s, r.OpenLeases) }, syscall.SIGTERM, ""},
	}
	for _, session := range sessions {
		s, err := startServer(ctx, baselines, binary, dir, "--shards", "2", "--virtual-clock", session.clock)
		if err != nil {
			return err
		}
		session.script(s)
		verify(s)
		if err := s.stop(session.signal); err != nil {
			return err
		}
		// A killed server leaves its address behind. Whoever opens the directory next must not call that port.
		if err := os.Remove(filepath.Join(dir, "address")); err != nil && !errors.Is(err, os.ErrNotExist) {
			return err
		}
		if session.archive != "" {
			if err := pack(filepath.Join(baselines, session.archive), dir); err != nil {
				return err
			}
		}
	}
	text, err := json.MarshalIndent(r, "", " ")
	if err != nil {
		return err
	}
	return os.WriteFile(filepath.Join(baselines, reportFile), append(text, '\n'), 0o644)
}

// observeWhenSettled waits for background tasks and counts: it observes until the result has not changed for 10 rounds.
func observeWhenSettled(s *server) object {
	var last object
	unchanged := 0
	s.await("the state has settled", func() bool {
		seen := observe(s)
		if unchanged++; len(differences("", last, seen)) > 0 {
			last, unchanged = seen, 0
		}
		return unchanged == 10
	})
	return last
}

// expectDeliveries runs the pending work and compares what workers receive with the report.
func expectDeliveries(s *server, r *report) {
	if diffs := differences("", r.Deliveries, runPendingWork(s, r.OpenLeases)); len(diffs) > 0 {
		s.fail("the deliveries differ from those of the release:\n%s", strings.Join(diffs, "\n"))
	}
}
