package archive

import (
	"bytes"
	"context"
	"crypto/rand"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/carillon-scheduler/carillon/backup/objstore"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

var (
	sampleLayout = &carillonv1.GetBackupLayoutResponse{ClusterId: "cluster", Slots: []uint32{0, 1}}
	sampleTime   = time.Date(2026, time.March, 1, 0, 0, 0, 0, time.UTC)
	// secret is random, so that compression leaves it recognizable.
	secret = func() string { b := make([]byte, 2000); _, _ = rand.Read(b); return string(b) }()
)

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func wantError(t *testing.T, err, want error, text string) {
	t.Helper()
	if !errors.Is(err, want) || !strings.Contains(err.Error(), text) {
		t.Errorf("the error is %v, want %q with %q", err, want, text)
	}
}

func writeRow(w io.Writer, key, value []byte) error {
	row := append(binary.AppendUvarint(nil, uint64(len(key))), key...)
	_, err := w.Write(append(binary.AppendUvarint(row, uint64(len(value))), value...))
	return err
}

// writeFiles writes two shards of one row each and a control record, but no manifest.
func writeFiles(t *testing.T, to objstore.Location, keys Keys) *Writer {
	t.Helper()
	w, err := Create(t.Context(), to, keys)
	must(t, err)
	for id := range uint32(2) {
		must(t, w.WriteShard(t.Context(), id, func(rows io.Writer) (Shard, error) {
			return Shard{Rows: 1, Time: sampleTime.Add(-time.Duration(id) * time.Second)}, writeRow(rows, fmt.Append(nil, "j", id), []byte(secret))
		}))
	}
	must(t, w.WriteControl(t.Context(), func(add func(*carillonv1.ControlRecord) error) error {
		return add(&carillonv1.ControlRecord{Name: "mail", Value: []byte(secret)})
	}))
	return w
}

func pathIn(dir objstore.Directory, name string) string { return filepath.Join(string(dir), name) }

func writeSample(t *testing.T, keys Keys) objstore.Directory {
	t.Helper()
	dir := objstore.Directory(filepath.Join(t.TempDir(), "new", "backup"))
	_, err := writeFiles(t, dir, keys).Finish(t.Context(), sampleLayout)
	must(t, err)
	return dir
}

// readAll returns the rows and control records of a backup as name=value.
func readAll(ctx context.Context, from objstore.Location, keys Keys) (items []string, err error) {
	r, err := Open(ctx, from, keys)
	if err != nil {
		return nil, err
	}
	for _, shard := range r.Description().Shards {
		err := r.ReadShard(ctx, shard.ID, func(key, value []byte) error {
			items = append(items, string(key)+"="+string(value))
			return nil
		})
		if err != nil {
			return nil, err
		}
	}
	err = r.ReadControl(ctx, func(record *carillonv1.ControlRecord) error {
		items = append(items, record.Name+"="+string(record.Value))
		return nil
	})
	return items, err
}

func wantSample(t *testing.T, from objstore.Location, keys Keys) {
	t.Helper()
	items, err := readAll(t.Context(), from, keys)
	if err != nil || !slices.Equal(items, []string{"j0=" + secret, "j1=" + secret, "mail=" + secret}) {
		t.Errorf("read %.8q, %v", items, err)
	}
}

func edit(t *testing.T, path string, change func([]byte) []byte) {
	t.Helper()
	content, err := os.ReadFile(path)
	must(t, err)
	must(t, os.WriteFile(path, change(content), 0o600))
}

func TestABackupReadsBackAndIsReadableOnlyWithoutEncryption(t *testing.T) {
	for encryption, keys := range map[Encryption]Keys{Unencrypted: {}, ByKey: loadKeys(t, hexKey), ToRecipients: loadKeys(t, newIdentity(t).String())} {
		dir := writeSample(t, keys)
		wantSample(t, dir, keys)
		r, err := Open(t.Context(), dir, Keys{})
		must(t, err)
		if m := r.Manifest(); m.Encryption != encryption || !m.Time.Equal(sampleTime.Add(-time.Second)) || len(m.Files) != 3 {
			t.Errorf("%s: the manifest is %+v", encryption, m)
		}
		for _, file := range r.Manifest().Files {
			var stored bytes.Buffer
			must(t, r.CheckFile(t.Context(), file, &stored))
			if visible := strings.Contains(stored.String(), secret[100:132]); visible != (encryption == Unencrypted) {
				t.Errorf("%s: content visible in %s: %t", encryption, file.Name, visible)
			}
		}
	}
}

func TestDamagedFilesAreNamed(t *testing.T) {
	for _, keys := range []Keys{{}, loadKeys(t, hexKey)} {
		name, other := keys.kind().shardFile(1), writeSample(t, keys)
		flip := func(at func(size int) int) func(objstore.Directory) {
			return func(d objstore.Directory) {
				edit(t, pathIn(d, name), func(b []byte) []byte { b[at(len(b))] ^= 1; return b })
			}
		}
		for damage, apply := range map[string]func(objstore.Directory){
			"truncated":           func(d objstore.Directory) { edit(t, pathIn(d, name), func(b []byte) []byte { return b[:len(b)-1] }) },
			"emptied":             func(d objstore.Directory) { must(t, os.Truncate(pathIn(d, name), 0)) },
			"extended":            func(d objstore.Directory) { edit(t, pathIn(d, name), func(b []byte) []byte { return append(b, 0) }) },
			"flipped in header":   flip(func(int) int { return 40 }),
			"flipped in middle":   flip(func(size int) int { return size / 2 }),
			"flipped at end":      flip(func(size int) int { return size - 1 }),
			"missing":             func(d objstore.Directory) { must(t, os.Remove(pathIn(d, name))) },
			"from another backup": func(d objstore.Directory) { must(t, os.Rename(pathIn(other, name), pathIn(d, name))) },
			"from another shard": func(d objstore.Directory) {
				must(t, errors.Join(os.Remove(pathIn(d, name)), os.Link(pathIn(d, keys.kind().shardFile(0)), pathIn(d, name))))
			},
		} {
			dir := writeSample(t, keys)
			apply(dir)
			if _, err := readAll(t.Context(), dir, keys); !errors.Is(err, ErrDamaged) || !strings.Contains(err.Error(), name) {
				t.Errorf("%s %s: %v", name, damage, err)
			}
		}
	}
}

func TestAFileOfAnotherBackupIsRefusedEvenWithAMatchingChecksum(t *testing.T) {
	dir, other := writeSample(t, Keys{}), writeSample(t, Keys{})
	r, err := Open(t.Context(), dir, Keys{})
	must(t, err)
	foreign, err := Open(t.Context(), other, Keys{})
	must(t, err)
	r.manifest.Files[0] = foreign.manifest.Files[0]
	must(t, os.Rename(pathIn(other, "shard-00000.zst"), pathIn(dir, "shard-00000.zst")))
	wantError(t, r.ReadShard(t.Context(), 0, func(_, _ []byte) error { return nil }), ErrDamaged, "another backup")
}

func TestAnAlteredManifestIsRefused(t *testing.T) {
	for _, c := range []struct {
		old, new string
		want     error
		text     string
	}{
		{`"format":1`, `"format":2`, ErrNewerFormat, "format 2"},
		{`"format":1`, `"format":0`, ErrDamaged, "not the manifest"},
		{`"rows":1`, `"rows":0`, ErrDamaged, "its own checksum"},
		{"}}\n", "", ErrDamaged, "not a valid manifest"},
		{"}}\n", "}}" + strings.Repeat(" ", maxManifestBytes), ErrDamaged, "has more than"},
	} {
		dir := writeSample(t, Keys{})
		edit(t, pathIn(dir, manifestName), func(b []byte) []byte { return bytes.Replace(b, []byte(c.old), []byte(c.new), 1) })
		_, err := Open(t.Context(), dir, Keys{})
		wantError(t, err, c.want, c.text)
	}
}

func TestAManifestCannotNameAFileOutsideItsBackup(t *testing.T) {
	r, err := Open(t.Context(), writeSample(t, Keys{}), Keys{})
	must(t, err)
	r.manifest.Files[0].Name = "../other"
	content, err := r.manifest.encode()
	must(t, err)
	_, err = decodeManifest(content)
	wantError(t, err, ErrDamaged, "the files are not those")
}

func TestAManifestSavedByAnEditorIsRead(t *testing.T) {
	dir := writeSample(t, Keys{})
	edit(t, pathIn(dir, manifestName), func(b []byte) []byte {
		var indented bytes.Buffer
		must(t, json.Indent(&indented, b, "", "\t"))
		return []byte("\uFEFF" + strings.ReplaceAll(indented.String(), "\n", "\r\n"))
	})
	wantSample(t, dir, Keys{})
}

func TestABackupWithoutAManifestIsIncomplete(t *testing.T) {
	dir := objstore.Directory(t.TempDir())
	w := writeFiles(t, dir, Keys{})
	_, err := Open(t.Context(), dir, Keys{})
	wantError(t, err, ErrIncomplete, "interrupted")
	_, err = Create(t.Context(), dir, Keys{})
	wantError(t, err, ErrNotEmpty, "still running or was interrupted")

	cancelled, cancel := context.WithCancel(t.Context())
	cancel()
	must(t, w.Discard(cancelled))
	_, err = Open(t.Context(), dir, Keys{})
	wantError(t, err, ErrNoBackup, manifestName)
	writeFiles(t, dir, Keys{})
}

func TestTheManifestIsNotALocation(t *testing.T) {
	_, err := Open(t.Context(), objstore.Directory(pathIn(writeSample(t, Keys{}), manifestName)), Keys{})
	wantError(t, err, ErrNoBackup, "give the directory")
}

func TestNothingIsOverwritten(t *testing.T) {
	dir := writeSample(t, Keys{})
	_, err := Create(t.Context(), dir, Keys{})
	wantError(t, err, ErrNotEmpty, "already holds a backup")
	_, err = Create(t.Context(), objstore.Directory(filepath.Dir(string(dir))), Keys{})
	wantError(t, err, ErrNotEmpty, "choose a new directory")
	wantSample(t, dir, Keys{})
}

func TestOneOfSeveralConcurrentBackupsGetsTheLocation(t *testing.T) {
	dir, errs := objstore.Directory(filepath.Join(t.TempDir(), "backup")), make([]error, 8)
	var wg sync.WaitGroup
	for i := range errs {
		wg.Go(func() { _, errs[i] = Create(t.Context(), dir, Keys{}) })
	}
	wg.Wait()
	if rest := slices.DeleteFunc(errs, func(err error) bool { return errors.Is(err, ErrNotEmpty) }); len(rest) != 1 || rest[0] != nil {
		t.Errorf("the calls that were not refused returned %v", rest)
	}
}

func TestMemoryDoesNotGrowWithTheSizeOfAShard(t *testing.T) {
	const rows, rowBytes, maxGrowth = 768, 64 << 10, 4 << 20
	// sample compares the live heap at the last row with that after a quarter of the rows, when all buffers have their full size.
	var early uint64
	sample := func(doing string, row int) {
		if row != rows/4 && row != rows-1 {
			return
		}
		var stats runtime.MemStats
		runtime.GC()
		runtime.ReadMemStats(&stats)
		if row == rows/4 {
			early = stats.HeapAlloc
		} else if stats.HeapAlloc > early+maxGrowth {
			t.Errorf("while %s, the heap grew from %d to %d bytes", doing, early, stats.HeapAlloc)
		}
	}
	dir, keys, value := objstore.Directory(t.TempDir()), loadKeys(t, hexKey), make([]byte, rowBytes)
	w, err := Create(t.Context(), dir, keys)
	must(t, err)
	must(t, w.WriteShard(t.Context(), 0, func(out io.Writer) (Shard, error) {
		for row := range rows {
			_, _ = rand.Read(value)
			must(t, writeRow(out, fmt.Appendf(nil, "j%05d", row), value))
			sample("writing", row)
		}
		return Shard{Rows: rows}, nil
	}))
	must(t, w.WriteControl(t.Context(), func(func(*carillonv1.ControlRecord) error) error { return nil }))
	_, err = w.Finish(t.Context(), &carillonv1.GetBackupLayoutResponse{Slots: []uint32{0}})
	must(t, err)
	r, err := Open(t.Context(), dir, keys)
	must(t, err)
	row := 0
	must(t, r.ReadShard(t.Context(), 0, func(_, _ []byte) error {
		sample("reading", row)
		row++
		return nil
	}))
}

func TestAManifestWithTooManyValuesIsNotDecoded(t *testing.T) {
	for values, want := range map[int]string{500_000: "checksum", 500_001: "more than 500000 values"} {
		_, err := decodeManifest([]byte(`{"format":1,"backup":[{}` + strings.Repeat(",{}", values-2) + "]}"))
		wantError(t, err, ErrDamaged, want)
	}
}
