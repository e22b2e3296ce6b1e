package peer

import (
	"bytes"
	"crypto/hkdf"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"os"
	"syscall"
	"time"

	"golang.org/x/text/encoding/unicode"
	"golang.org/x/text/transform"
)

// ErrSecretExposed is returned by LoadSecret when users other than its owner have access to the secret file.
var ErrSecretExposed = errors.New("the file can be read by others than its owner")

const (
	// maxSecretFile leaves room for the longest secret in UTF-16, and for white space around it.
	maxSecretFile = 4 * maxSecret
	// secretReadTimeout bounds the wait for a secret that comes through a pipe.
	secretReadTimeout = 30 * time.Second
	pipePollEvery     = 20 * time.Millisecond
)

// Secret is the shared secret with which the nodes of a cluster authenticate each other. It prints as a placeholder.
type Secret struct {
	// value is the secret as text, without a byte order mark and surrounding white space.
	value []byte
}

var _ slog.LogValuer = Secret{}

// LoadSecret reads a secret from a file of at most 256 KiB. It returns ErrSecretExposed unless only the file's owner has
// access to it, or root owns it and lets a group read it for a process of another user. See ParseSecret for the format.
func LoadSecret(path string) (Secret, error) {
	text, err := readSecret(path, secretReadTimeout)
	if err != nil {
		return Secret{}, fmt.Errorf("load cluster secret: %w", err)
	}
	s, err := ParseSecret(text)
	if err != nil {
		return Secret{}, fmt.Errorf("load cluster secret from %s: %w", path, err)
	}
	return s, nil
}

func readSecret(path string, timeout time.Duration) ([]byte, error) {
	// Without O_NONBLOCK, opening a named pipe waits for a writer indefinitely.
	f, err := os.OpenFile(path, os.O_RDONLY|syscall.O_NONBLOCK, 0)
	if err != nil {
		return nil, err // names the path
	}
	defer f.Close()
	info, err := f.Stat()
	if err != nil {
		return nil, err
	}
	if isExposed(info) {
		return nil, fmt.Errorf("%s has mode %#o: %w (chmod 600 %s)", path, info.Mode().Perm(), ErrSecretExposed, path)
	}
	deadline := time.Now().Add(timeout)
	_ = f.SetReadDeadline(deadline) // regular files do not support one
	for {
		text, err := io.ReadAll(io.LimitReader(f, maxSecretFile+1))
		switch {
		case errors.Is(err, os.ErrDeadlineExceeded), len(text) == 0 && time.Now().After(deadline):
			return nil, fmt.Errorf("%s was not written and closed within %v; check the program that supplies it", path, timeout)
		case len(text) > maxSecretFile:
			return nil, fmt.Errorf("%s has more than %d bytes; check that it is the right file", path, maxSecretFile)
		case err != nil, len(text) > 0, info.Mode()&os.ModeNamedPipe == 0:
			return text, err
		}
		time.Sleep(pipePollEvery) // a pipe reads as empty until its writer has opened it
	}
}

// ParseSecret makes a Secret of text. Text that starts with a byte order mark is decoded as UTF-8 or UTF-16. White space around
// the secret does not count; 16 bytes to 64 KiB must remain. The minimum applies before decoding.
func ParseSecret(text []byte) (Secret, error) {
	decoded, _, err := transform.Bytes(unicode.BOMOverride(transform.Nop), text)
	if err != nil {
		return Secret{}, fmt.Errorf("parse cluster secret: %w", err)
	}
	value, raw := bytes.TrimSpace(decoded), bytes.TrimSpace(text)
	switch {
	case len(value) == 0:
		return Secret{}, errors.New("parse cluster secret: it is empty (make one with: openssl rand -hex 32)")
	case len(raw) < minSecret:
		return Secret{}, fmt.Errorf("parse cluster secret: it has %d bytes, must have at least %d (make one with: openssl rand -hex 32)",
			len(value), minSecret)
	case len(value) > maxSecret:
		return Secret{}, fmt.Errorf("parse cluster secret: it has more than %d bytes", maxSecret)
	}
	return Secret{value: bytes.Clone(value)}, nil
}

// String returns a placeholder instead of the secret.
func (s Secret) String() string { return "[cluster secret]" }

// GoString returns a placeholder instead of the secret.
func (s Secret) GoString() string { return s.String() }

// LogValue returns a placeholder instead of the secret.
func (s Secret) LogValue() slog.Value { return slog.StringValue(s.String()) }

// DeriveKey derives a 32-byte key for the given purpose. No purpose yields the key of the cluster's CA.
func (s Secret) DeriveKey(purpose string) ([]byte, error) {
	return s.derive("carillon shared key v1: "+purpose, 32)
}

// derive derives a key of size bytes for the given purpose with HKDF.
func (s Secret) derive(purpose string, size int) ([]byte, error) {
	if len(s.value) == 0 {
		return nil, errors.New("the cluster secret is empty")
	}
	return hkdf.Key(sha256.New, s.value, nil, purpose, size)
}
