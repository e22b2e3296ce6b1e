package datadir

import (
	"crypto/hmac"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"os"
	"path/filepath"
	"runtime"
	"strings"
	"syscall"
	"time"

	"golang.org/x/text/encoding/unicode"
	"golang.org/x/text/transform"
)

const (
	keyBytes = 32
	// maxKeyFileBytes bounds a key file, and with it the number of keys.
	maxKeyFileBytes = 16 << 10
	// keyReadTimeout bounds the wait for a key that comes through a pipe.
	keyReadTimeout = 30 * time.Second

	// badKeyHint must not suggest a new key, which could overwrite the only one that unlocks the data.
	badKeyHint = "check the file, or the program that supplies it"
)

// KeyFile holds the keys of --encryption-key-file. The first one wraps the data key from now on. The others are earlier keys,
// which can only unwrap it. The zero value has no keys, and stands for a missing flag.
type KeyFile struct {
	path string
	keys []secretKey
	// exposed is set if every user of the machine may read the file.
	exposed bool
}

// secretKey is a 256-bit key. It is behind a pointer, so that formatting a struct that contains it prints only an address.
type secretKey struct{ bytes *[keyBytes]byte }

// derive returns a key for one purpose, which reveals nothing about k or the keys for other purposes.
func (k secretKey) derive(purpose string) []byte {
	mac := hmac.New(sha256.New, k.bytes[:])
	mac.Write([]byte(purpose))
	return mac.Sum(nil)
}

// id names the key in messages. It is not secret.
func (k secretKey) id() string { return hex.EncodeToString(k.derive("carillon key id")[:8]) }

// LoadKeyFile reads a file with one key of 64 hexadecimal digits per line. Blank lines and comments that start with # are
// ignored, and a byte order mark selects UTF-8 or UTF-16. An empty path gives the zero KeyFile.
func LoadKeyFile(path string) (KeyFile, error) {
	if path == "" {
		return KeyFile{}, nil
	}
	f := KeyFile{path: path}
	content, err := f.read()
	if err != nil {
		return KeyFile{}, fmt.Errorf("encryption-key-file: %w", err)
	}
	if f.keys, err = parseKeys(content); err != nil {
		return KeyFile{}, fmt.Errorf("encryption-key-file: %s: %w", path, err)
	}
	return f, nil
}

func (f *KeyFile) read() ([]byte, error) {
	// Without O_NONBLOCK, opening a named pipe waits for a writer indefinitely.
	file, err := os.OpenFile(f.path, os.O_RDONLY|syscall.O_NONBLOCK, 0)
	if err != nil {
		return nil, err
	}
	defer file.Close()
	info, err := file.Stat()
	if err != nil {
		return nil, err
	}
	f.exposed = info.Mode().Perm()&0o004 != 0 && runtime.GOOS != "windows"
	_ = file.SetReadDeadline(time.Now().Add(keyReadTimeout)) // regular files do not support one
	content, err := io.ReadAll(io.LimitReader(file, maxKeyFileBytes+1))
	switch {
	case errors.Is(err, os.ErrDeadlineExceeded):
		return nil, fmt.Errorf("%s was not written and closed within %v; check the program that supplies it", f.path, keyReadTimeout)
	case len(content) > maxKeyFileBytes:
		return nil, fmt.Errorf("%s has more than %d bytes; check that it is the right file", f.path, maxKeyFileBytes)
	}
	return content, err
}

// parseKeys never quotes the content in its errors.
func parseKeys(content []byte) (keys []secretKey, err error) {
	text, _, err := transform.String(unicode.BOMOverride(transform.Nop), string(content))
	if err != nil {
		return nil, fmt.Errorf("decode: %w", err)
	}
	for i, line := range strings.Split(strings.NewReplacer("\r\n", "\n", "\r", "\n").Replace(text), "\n") {
		line, _, _ = strings.Cut(line, "#")
		if line = strings.TrimSpace(line); line == "" {
			continue
		}
		key, err := hex.DecodeString(line)
		if err != nil || len(key) != keyBytes {
			return nil, fmt.Errorf("line %d is not a key of %d hexadecimal digits (%s)", i+1, 2*keyBytes, badKeyHint)
		}
		keys = append(keys, secretKey{(*[keyBytes]byte)(key)})
	}
	if len(keys) == 0 {
		return nil, fmt.Errorf("it holds no key (%s)", badKeyHint)
	}
	return keys, nil
}

// IDs returns the ids of the keys, in the file's order.
func (f KeyFile) IDs() []string {
	ids := make([]string, len(f.keys))
	for i, key := range f.keys {
		ids[i] = key.id()
	}
	return ids
}

// CheckLocation refuses a key file inside dataDir, which would defeat the encryption. It warns of one that every user can read.
func (f KeyFile) CheckLocation(dataDir string, logger *slog.Logger) error {
	dir, dirErr := filepath.Abs(dataDir)
	file, fileErr := filepath.Abs(f.path)
	if f.path != "" && dirErr == nil && fileErr == nil && strings.HasPrefix(file, dir+string(filepath.Separator)) {
		return fmt.Errorf("encryption-key-file: %s is inside the data directory, so every copy of the directory would include the key; "+
			"move it elsewhere", f.path)
	}
	if f.exposed {
		logger.Warn("every user of this machine can read the encryption key; restrict the file with chmod 600", "file", f.path)
	}
	return nil
}
