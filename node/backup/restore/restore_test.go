package restore

import (
	"context"
	"errors"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/carillon-scheduler/carillon/backup/archive"
	"github.com/carillon-scheduler/carillon/fsm/keys"
	"github.com/carillon-scheduler/carillon/node/internal/datadir"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// oneShard is a backup of one shard, with at most one row and one control record.
type oneShard struct {
	key, value []byte
	record     *carillonv1.ControlRecord
	ahead      time.Duration
}

func (s oneShard) Description() archive.Description {
	at := time.Now().Add(s.ahead)
	return archive.Description{Time: at, Slots: slices.Repeat([]uint32{1}, keys.Slots), Shards: []archive.Shard{{ID: 1, Time: at}}}
}

func (s oneShard) ReadShard(_ context.Context, _ uint32, fn func(key, value []byte) error) error {
	if s.key == nil {
		return nil
	}
	return fn(s.key, s.value)
}

func (s oneShard) ReadControl(_ context.Context, fn func(*carillonv1.ControlRecord) error) error {
	if s.record == nil {
		return nil
	}
	return fn(s.record)
}

func optionsFor(dir string) Options {
	return Options{DataDir: dir, Logger: slog.New(slog.DiscardHandler), Progress: func(_, _ uint64) {}}
}

func wantStartRefused(t *testing.T, dir string) {
	t.Helper()
	if _, err := datadir.Lock(dir, "n1"); !errors.Is(err, datadir.ErrRestoreUnfinished) {
		t.Errorf("a start returns %v", err)
	}
}

func TestDamagedContentIsAnError(t *testing.T) {
	garbage := []byte{0xff, 0xff, 0xff}
	record := func(kind carillonv1.ControlRecordKind, name string) oneShard {
		return oneShard{record: &carillonv1.ControlRecord{Kind: kind, Name: name, Value: garbage}}
	}
	sources := map[string]oneShard{
		"empty key":    {key: []byte{}},
		"job":          {key: keys.Job("default", "j"), value: garbage},
		"queue":        record(carillonv1.ControlRecordKind_CONTROL_RECORD_KIND_QUEUE, "q"),
		"token":        record(carillonv1.ControlRecordKind_CONTROL_RECORD_KIND_ACCESS, "token/t"),
		"signing key":  record(carillonv1.ControlRecordKind_CONTROL_RECORD_KIND_ACCESS, "signing-key"),
		"consumer":     record(carillonv1.ControlRecordKind_CONTROL_RECORD_KIND_EVENT_CONSUMER, "c"),
		"unknown kind": record(99, "x"),
	}
	for _, kind := range []byte{keys.KindMeta, keys.KindTimer, keys.KindReady, keys.KindLeased, keys.KindTask, keys.KindAudit,
		keys.KindConfState} {
		sources["kind "+string(kind)] = oneShard{key: []byte{kind}, value: garbage}
	}
	for name, source := range sources {
		t.Run(name, func(t *testing.T) {
			dir := t.TempDir()
			if _, err := Run(t.Context(), Full(source), optionsFor(dir)); err == nil {
				t.Fatal("it was restored")
			}
			wantStartRefused(t, dir)
		})
	}
}

func TestInterruptedRestoreCanBeRepeated(t *testing.T) {
	dir, crashed := t.TempDir(), filepath.Join(t.TempDir(), "crashed")
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	options := optionsFor(dir)
	options.Shards, options.Progress = 2, func(_, _ uint64) {
		cancel()
		if err := os.CopyFS(filepath.Join(crashed, "pebble"), os.DirFS(filepath.Join(dir, "pebble"))); err != nil {
			t.Error(err)
		}
		if err := os.Link(filepath.Join(dir, "RESTORE"), filepath.Join(crashed, "RESTORE")); err != nil {
			t.Error(err)
		}
	}
	if _, err := Run(ctx, Full(oneShard{}), options); !errors.Is(err, context.Canceled) {
		t.Fatalf("a cancelled restore returns %v", err)
	}
	for _, dir := range []string{dir, crashed} {
		wantStartRefused(t, dir)
		if _, err := Run(t.Context(), Full(oneShard{}), optionsFor(dir)); err != nil {
			t.Error(err)
		}
		if _, err := Run(t.Context(), Full(oneShard{}), optionsFor(dir)); !errors.Is(err, datadir.ErrNotEmpty) {
			t.Errorf("a restore over a finished one returns %v", err)
		}
	}
}

func TestClockMustNotBeBehindTheBackup(t *testing.T) {
	options := optionsFor(t.TempDir())
	_, err := Run(t.Context(), Full(oneShard{ahead: maxClockLag + 10*time.Second}), options)
	if err == nil || !strings.Contains(err.Error(), "correct the clock") {
		t.Errorf("Run returns %v", err)
	}
	options.Shards = 1024
	if _, err := Run(t.Context(), Full(oneShard{ahead: maxClockLag}), options); err != nil {
		t.Error(err)
	}
}

// earlyLog keeps what is logged before a directory exists.
type earlyLog struct{ dir, text string }

func (l *earlyLog) Write(line []byte) (int, error) {
	if _, err := os.Stat(l.dir); err != nil {
		l.text += string(line)
	}
	return len(line), nil
}

func TestLostProtectionsAreRefusedOrAnnouncedBeforeAnythingIsWritten(t *testing.T) {
	key := filepath.Join(t.TempDir(), "key")
	if err := os.WriteFile(key, []byte(strings.Repeat("1", 64)), 0o600); err != nil {
		t.Fatal(err)
	}
	encrypted := &carillonv1.ControlRecord{
		Kind: carillonv1.ControlRecordKind_CONTROL_RECORD_KIND_CLUSTER_SETTING, Name: "encryption", Value: []byte(`{"at_rest":true}`),
	}
	plain := &carillonv1.ControlRecord{Kind: encrypted.Kind, Name: encrypted.Name, Value: []byte(`{}`)}
	for _, c := range []struct {
		record                       *carillonv1.ControlRecord
		hasEncryptedFiles, isAllowed bool
		key, want, refusal           string
	}{
		{want: "too old to record"},
		{hasEncryptedFiles: true, refusal: "this backup is encrypted"},
		{hasEncryptedFiles: true, isAllowed: true, want: "too old to record"},
		{record: encrypted, refusal: "would write plaintext"},
		{record: encrypted, isAllowed: true},
		{record: encrypted, key: key},
		{record: plain, hasEncryptedFiles: true},
	} {
		log := &earlyLog{dir: filepath.Join(t.TempDir(), "data")}
		options := optionsFor(log.dir)
		options.EncryptionKeyFile, options.AllowUnencrypted, options.Logger = c.key, c.isAllowed, slog.New(slog.NewTextHandler(log, nil))
		_, err := Run(t.Context(), Full(describedAs{oneShard{record: c.record}, c.hasEncryptedFiles}), options)
		if _, missing := os.Stat(log.dir); c.refusal != "" && (err == nil || !strings.Contains(err.Error(), c.refusal) || missing == nil) {
			t.Errorf("%+v: got %v, and for the directory %v", c, err, missing)
		} else if c.refusal == "" && err != nil {
			t.Fatal(err)
		}
		if !strings.Contains(log.text, c.want) || c.want == "" && log.text != "" {
			t.Errorf("the log is %q, want %q", log.text, c.want)
		}
	}
}

// describedAs says whether a backup's files are encrypted.
type describedAs struct {
	oneShard
	isEncrypted bool
}

func (s describedAs) Description() archive.Description {
	d := s.oneShard.Description()
	d.Encrypted = s.isEncrypted
	return d
}
