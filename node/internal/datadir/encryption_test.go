package datadir

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"golang.org/x/text/encoding/unicode"

	"github.com/carillon-scheduler/carillon/store"
)

var (
	oldKey = strings.Repeat("0123456789abcdef", 4)
	newKey = strings.Repeat("fedcba9876543210", 4)
)

func loadKeys(t *testing.T, content string) (KeyFile, error) {
	t.Helper()
	path := filepath.Join(t.TempDir(), "key")
	if err := os.WriteFile(path, []byte(content), 0o600); err != nil {
		t.Fatal(err)
	}
	return LoadKeyFile(path)
}

func keyFile(t *testing.T, keys ...string) KeyFile {
	t.Helper()
	if len(keys) == 0 {
		return KeyFile{}
	}
	file, err := loadKeys(t, strings.Join(keys, "\n"))
	if err != nil {
		t.Fatal(err)
	}
	return file
}

// startWithKeys starts on a directory as a node does, and returns a key derived from its data key.
func startWithKeys(t *testing.T, path string, keys ...string) (derived []byte, err error) {
	t.Helper()
	d, err := Lock(path, "n1")
	if err != nil {
		return nil, err
	}
	defer d.Close()
	e, err := d.Unlock(keyFile(t, keys...))
	if err == nil {
		err = d.CountStart()
	}
	if err != nil {
		return nil, err
	}
	engine, err := store.OpenPebble(d.PebbleDir(), store.Options{EncryptionKey: e.StoreKey()})
	if err != nil {
		return nil, err
	}
	return e.Key("test"), engine.Close()
}

func mustStart(t *testing.T, path string, keys ...string) []byte {
	t.Helper()
	derived, err := startWithKeys(t, path, keys...)
	if err != nil {
		t.Fatal(err)
	}
	return derived
}

func readTree(t *testing.T, path string) map[string]string {
	t.Helper()
	tree := map[string]string{}
	err := filepath.WalkDir(path, func(name string, entry fs.DirEntry, err error) error {
		if err != nil || entry.IsDir() {
			return err
		}
		content, err := os.ReadFile(name)
		tree[strings.TrimPrefix(name, path+"/")] = string(content)
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	return tree
}

// wantStartRefused requires an error with the phrase, and that no file changes.
func wantStartRefused(t *testing.T, path, phrase string, keys ...string) error {
	t.Helper()
	before := readTree(t, path)
	_, err := startWithKeys(t, path, keys...)
	if text := fmt.Sprint(err); !strings.Contains(text, phrase) || strings.Contains(text, oldKey) || strings.Contains(text, newKey) {
		t.Errorf("got %q, want %q and no key", text, phrase)
	}
	if !maps.Equal(before, readTree(t, path)) {
		t.Errorf("%s: the directory changed", phrase)
	}
	return err
}

func encryptDir(ctx context.Context, t *testing.T, path string, keys ...string) error {
	t.Helper()
	d, err := OpenExisting(path)
	if err != nil {
		t.Fatal(err)
	}
	defer d.Close()
	return d.Encrypt(ctx, keyFile(t, keys...), store.Options{})
}

func TestAWrongMissingOrUnexpectedKeyIsRefusedWithoutChanges(t *testing.T) {
	encrypted, plain := t.TempDir(), t.TempDir()
	mustStart(t, encrypted, oldKey)
	mustStart(t, plain)
	for _, err := range []error{
		wantStartRefused(t, encrypted, "holds the wrong key", newKey),
		wantStartRefused(t, encrypted, "pass that key with --encryption-key-file"),
		wantStartRefused(t, plain, "carillon encryption enable --data "+plain, oldKey),
	} {
		if !errors.Is(err, ErrEncryptionKey) {
			t.Errorf("%v is not ErrEncryptionKey", err)
		}
	}
}

func TestOnlyAnEncryptedDirectoryHasTheNewFormat(t *testing.T) {
	encrypted, plain := t.TempDir(), t.TempDir()
	if key := mustStart(t, encrypted, oldKey); len(key) != 32 || readTree(t, encrypted)[formatFile] != "2\n" {
		t.Errorf("encrypted: a derived key of %d bytes, format %q", len(key), readTree(t, encrypted)[formatFile])
	}
	if key := mustStart(t, plain); key != nil || readTree(t, plain)[formatFile] != "1\n" {
		t.Errorf("unencrypted: a derived key of %d bytes, format %q", len(key), readTree(t, plain)[formatFile])
	}
}

func TestAStartRotatesToTheFirstKeyAndKeepsTheDataKey(t *testing.T) {
	path := t.TempDir()
	before := mustStart(t, path, oldKey)
	write(t, "left by a crash during an earlier rotation", path, dataKeyFile+".tmp")
	mustStart(t, path, newKey, oldKey)
	if after := mustStart(t, path, newKey); !bytes.Equal(before, after) {
		t.Error("the derived key changed")
	}
	_ = wantStartRefused(t, path, "holds the wrong key", oldKey)
	if other := mustStart(t, t.TempDir(), oldKey); bytes.Equal(before, other) {
		t.Error("two directories have the same data key")
	}
}

func TestALostDataKeyIsRefused(t *testing.T) {
	path := t.TempDir()
	mustStart(t, path, oldKey)
	write(t, strings.Replace(readTree(t, path)[dataKeyFile], `"sealed":"`, `"sealed":"A`, 1), path, dataKeyFile)
	_ = wantStartRefused(t, path, "DATAKEY: it is damaged", oldKey)
	if err := os.Remove(filepath.Join(path, dataKeyFile)); err != nil {
		t.Fatal(err)
	}
	_ = wantStartRefused(t, path, "DATAKEY: it is missing", oldKey)
}

func TestAnInterruptedEncryptionMustBeFinishedWithTheSameKey(t *testing.T) {
	path := t.TempDir()
	write(t, "left by a crash before FORMAT was written", path, dataKeyFile)
	mustStart(t, path)
	cancelled, cancel := context.WithCancel(t.Context())
	cancel()
	if err := encryptDir(cancelled, t, path, oldKey); !errors.Is(err, context.Canceled) {
		t.Fatal(err)
	}
	if status, err := ReadEncryptionStatus(path); err != nil || !status.Converting {
		t.Errorf("status %+v, %v", status, err)
	}
	_ = wantStartRefused(t, path, "its encryption was interrupted; finish it", oldKey)
	_ = wantStartRefused(t, path, "--encryption-key-file")
	if err := encryptDir(t.Context(), t, path, newKey); !errors.Is(err, ErrEncryptionKey) {
		t.Errorf("another key: %v", err)
	}
	for range 2 {
		if err := encryptDir(t.Context(), t, path, oldKey); err != nil {
			t.Fatal(err)
		}
		mustStart(t, path, oldKey)
	}
}

func TestADamagedStoreIsNotEncrypted(t *testing.T) {
	path := t.TempDir()
	mustStart(t, path)
	for name := range readTree(t, path) {
		if strings.HasPrefix(name, "pebble/MANIFEST") {
			write(t, "", path, name)
		}
	}
	if err := encryptDir(t.Context(), t, path, oldKey); !errors.Is(err, store.ErrDamaged) {
		t.Errorf("got %v, want damage", err)
	}
	if status, err := ReadEncryptionStatus(path); err != nil || status != (EncryptionStatus{}) {
		t.Errorf("status %+v, %v", status, err)
	}
}

func TestEncryptingNeedsSpaceForTheLargestFile(t *testing.T) {
	const largest, total = 64 << 20, 1 << 30
	if err := requireSpaceToEncrypt(largest, 80<<20, total); err != nil {
		t.Error(err)
	}
	if err := requireSpaceToEncrypt(largest, 80<<20-1, total); !strings.Contains(fmt.Sprint(err), "has 79 MiB free, and encrypting needs 80 MiB") {
		t.Error(err)
	}
}

func TestKeyFilesAreReadAsEditorsSaveThem(t *testing.T) {
	want := keyFile(t, newKey, oldKey).IDs()
	utf16, _ := unicode.UTF16(unicode.LittleEndian, unicode.UseBOM).NewEncoder().String(newKey + "\r\n" + oldKey + "\r\n")
	both := newKey + "\n" + oldKey
	for name, content := range map[string]string{
		"byte order mark": "\ufeff" + both + "\n",
		"UTF-16":          utf16,
		"upper case":      strings.ToUpper(both),
		"comments":        "# keys\n\n  " + newKey + " # current\n" + oldKey + "\n\n",
		"largest file":    both + strings.Repeat("\n", maxKeyFileBytes-len(both)),
	} {
		if file, err := loadKeys(t, content); err != nil || !slices.Equal(file.IDs(), want) {
			t.Errorf("%s: got keys %v and %v, want %v", name, file.IDs(), err, want)
		}
	}
}

func TestABadKeyFileIsRefusedWithoutQuotingIt(t *testing.T) {
	for content, want := range map[string]string{
		"":                          "holds no key (check the file, or the program that supplies it)",
		"# only a comment\n":        "holds no key",
		oldKey[2:]:                  "line 1 is not a key of 64 hexadecimal digits",
		oldKey + "00":               "line 1 is not a key",
		newKey + "\nx" + oldKey[1:]: "line 2 is not a key",
		oldKey + strings.Repeat("\n", maxKeyFileBytes-len(oldKey)+1): "has more than 16384 bytes",
	} {
		if _, err := loadKeys(t, content); !strings.Contains(fmt.Sprint(err), want) || strings.Contains(fmt.Sprint(err), oldKey[2:20]) {
			t.Errorf("got %v, want %q", err, want)
		}
	}
}

func TestAKeyFileInTheDataDirectoryIsRefusedAndAPublicOneCausesAWarning(t *testing.T) {
	file := keyFile(t, oldKey)
	check := func(dataDir string) (string, error) {
		var log strings.Builder
		loaded, err := LoadKeyFile(file.path)
		if err != nil {
			t.Fatal(err)
		}
		err = loaded.CheckLocation(dataDir, slog.New(slog.NewTextHandler(&log, nil)))
		return log.String(), err
	}
	if log, err := check(t.TempDir()); log != "" || err != nil {
		t.Errorf("a private file elsewhere: %s, %v", log, err)
	}
	if _, err := check(filepath.Dir(file.path)); !strings.Contains(fmt.Sprint(err), "inside the data directory") {
		t.Errorf("a file in the data directory: %v", err)
	}
	if err := os.Chmod(file.path, 0o644); err != nil {
		t.Fatal(err)
	}
	if log, err := check(t.TempDir()); !strings.Contains(log, "chmod 600") || err != nil {
		t.Errorf("a public file: %s, %v", log, err)
	}
}

func FuzzParseKeys(f *testing.F) {
	f.Add([]byte(oldKey + "\r\n# comment\n" + newKey))
	f.Add([]byte("\xff\xfe0\x001\x00"))
	f.Fuzz(func(t *testing.T, content []byte) {
		if keys, err := parseKeys(content); (err == nil) != (len(keys) > 0) || len(keys)*2*keyBytes > len(content) {
			t.Errorf("%d keys from %d bytes, and error %v", len(keys), len(content), err)
		}
	})
}
