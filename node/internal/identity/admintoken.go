package identity

import (
	"context"
	"crypto/subtle"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"os"
	"strings"
	"sync/atomic"
	"unicode/utf8"

	"github.com/carillon-scheduler/carillon/internal/api/access"
	"github.com/carillon-scheduler/carillon/node/internal/loop"
)

const minAdminTokenChars = 16

var (
	adminPrincipal = &access.Principal{Name: "admin-token", Grants: []access.Grant{access.Unrestricted()}}
	errNotAToken   = errors.New("write a token into it, for example with: openssl rand -hex 32")
	errEmptyFile   = fmt.Errorf("is empty; %w", errNotAToken)
)

// AdminToken is the bearer token in --admin-token-file. Only its hash is kept, and only in memory. The zero value matches nothing.
type AdminToken struct {
	path string
	// hash is nil while the file is missing or invalid.
	hash atomic.Pointer[access.Hash]
}

// Load reads the token from path. An empty regular file disables the token. It must be called at most once, before any other method.
func (a *AdminToken) Load(path string) error {
	if info, err := os.Stat(path); err == nil && info.Mode().IsRegular() { // a pipe can be read only once
		a.path = path
	}
	hash, err := readAdminToken(path)
	if err != nil && (a.path == "" || !errors.Is(err, errEmptyFile)) {
		return fmt.Errorf("admin-token-file: %w", err)
	}
	a.hash.Store(hash)
	return nil
}

// IsDisabled reports whether there is a file, but no token in it.
func (a *AdminToken) IsDisabled() bool { return a.path != "" && a.hash.Load() == nil }

func readAdminToken(path string) (*access.Hash, error) {
	text, err := readText(path, 4*maxBearerBytes)
	if err != nil {
		return nil, err
	}
	token, err := parseAdminToken(text)
	if err != nil {
		return nil, fmt.Errorf("%s %w", path, err)
	}
	return new(access.HashOf(token)), nil
}

func parseAdminToken(text string) (string, error) {
	token := strings.TrimSpace(text)
	switch chars := utf8.RuneCountInString(token); {
	case chars == 0:
		return "", errEmptyFile
	case chars < minAdminTokenChars:
		return "", fmt.Errorf("has %d characters, but needs at least %d; %w", chars, minAdminTokenChars, errNotAToken)
	case len(token) > maxBearerBytes:
		return "", fmt.Errorf("has more than %d bytes; %w", maxBearerBytes, errNotAToken)
	case strings.ContainsFunc(token, func(r rune) bool { return r < ' ' && r != '\t' || r == 0x7f }):
		return "", fmt.Errorf("has several lines or control characters, which an HTTP header cannot carry; %w", errNotAToken)
	}
	return token, nil
}

func (a *AdminToken) matches(hash *access.Hash) bool {
	own := a.hash.Load()
	return own != nil && subtle.ConstantTimeCompare(own[:], hash[:]) == 1
}

// Run reads the file again every second until ctx ends. It compares content, because a replaced file can have the same size and
// modification time.
func (a *AdminToken) Run(ctx context.Context, logger *slog.Logger) error {
	if a.IsDisabled() {
		logger.Info("the admin token is disabled, because its file is empty", "file", a.path)
	}
	for a.path != "" && loop.NextTick(ctx, pollEvery) {
		a.reload(logger)
	}
	return nil
}

// reload disables the token if the file was removed, emptied or made unreadable. It keeps it after other errors, such as a lack of
// file descriptors, which say nothing about the operator's intent.
func (a *AdminToken) reload(logger *slog.Logger) {
	hash, err := readAdminToken(a.path)
	switch {
	case err == nil:
		if before := a.hash.Swap(hash); before == nil || *before != *hash {
			logger.Info("loaded a new admin token", "file", a.path)
		}
	case errors.Is(err, fs.ErrNotExist), errors.Is(err, fs.ErrPermission), errors.Is(err, errNotAToken), errors.Is(err, errTooLarge):
		if a.hash.Swap(nil) != nil {
			logger.Warn("the admin token is disabled until its file is valid again", "error", err)
		}
	default:
		logger.Debug("cannot check the admin token file", "error", err)
	}
}
