// Package objstore stores immutable files in a directory or under a prefix of an S3 bucket. Package archive keeps backups there.
//
// Names are relative to the location and separated by slashes. A Location is safe for concurrent use. Its operations return within
// two seconds after their context has ended, even if the storage hangs. A change that was under way may still take effect.
//
// The package is not stable: any release may change it.
package objstore

import (
	"context"
	"errors"
	"fmt"
	"io"
	"path/filepath"
	"strings"
	"time"

	"github.com/carillon-scheduler/carillon/internal/base/atomicfile"
)

// TemporarySuffix ends the name of a file that Put has not finished. A killed process leaves such files in a directory.
const TemporarySuffix = atomicfile.Suffix

const cleanupTimeout = 30 * time.Second

// ErrTooLarge is the error of ReadFile for a file that exceeds its limit.
var ErrTooLarge = errors.New("the file is too large")

// Location is a directory or an S3 prefix.
type Location interface {
	// String returns the location as it was given.
	String() string

	// IsEmpty reports whether the location has no finished files or does not exist.
	IsEmpty(ctx context.Context) (bool, error)
	// Create stores a file that must not exist yet. Of several concurrent calls, all but one fail with fs.ErrExist.
	Create(ctx context.Context, name string, content []byte) error
	// Put stores what write writes. The file appears completely and durably, or not at all. An error of write is returned as is.
	Put(ctx context.Context, name string, write func(io.Writer) error) error
	// Open fails with fs.ErrNotExist if there is no such file.
	Open(ctx context.Context, name string) (io.ReadCloser, error)
	// OpenRange is Open for length bytes from offset on, or fewer if the file ends earlier. The length must be positive.
	OpenRange(ctx context.Context, name string, offset, length int64) (io.ReadCloser, error)
	// List returns the files and folders directly in a folder, in order of name. A folder that does not exist is empty, and the
	// location itself has the empty name.
	List(ctx context.Context, folder string) ([]Object, error)
	// Remove succeeds if there is no such file. A folder disappears with its last file.
	Remove(ctx context.Context, name string) error
}

// Object is a file or a folder.
type Object struct {
	// Name is relative to the folder that was listed.
	Name     string
	Size     int64
	IsFolder bool
}

// ParseLocation parses the path of a directory, or s3://bucket/prefix. It does not connect.
func ParseLocation(text string, options S3Options) (Location, error) {
	location, err := parseLocation(text)
	if b, ok := location.(*bucket); ok {
		b.warn = options.Warn
		if b.client, err = newS3Client(options); err != nil {
			return nil, err
		}
	}
	return location, err
}

// CheckLocation checks a location and an optional S3 endpoint for use on another machine, so it needs no credentials. It returns the
// Canonical form.
func CheckLocation(text, endpoint string) (string, error) {
	location, err := parseLocation(text)
	if err == nil && endpoint != "" {
		_, err = parseEndpoint(endpoint)
	}
	if err != nil {
		return "", err
	}
	return Canonical(location), nil
}

// parseLocation returns a Directory, or a bucket that has no client yet.
func parseLocation(text string) (Location, error) {
	scheme, rest, isURL := strings.Cut(text, ":/")
	// One letter is a Windows drive.
	if !isURL || len(scheme) < 2 || strings.ContainsAny(scheme, `/\`) {
		return Directory(text), nil
	}
	if path, ok := strings.CutPrefix(rest, "/"); ok && strings.EqualFold(scheme, "s3") {
		return parseBucket(path)
	}
	return nil, fmt.Errorf("%q is neither a directory nor s3://BUCKET/PREFIX; the address of an S3-compatible server belongs in --s3-endpoint", text)
}

// Canonical returns a location in a form that does not depend on the working directory or on a trailing slash.
func Canonical(l Location) string {
	if d, ok := l.(Directory); ok {
		if absolute, err := filepath.Abs(string(d)); err == nil {
			return absolute
		}
	}
	return l.String()
}

// ReadFile returns the content of a file of at most limit bytes.
func ReadFile(ctx context.Context, l Location, name string, limit int) ([]byte, error) {
	file, err := l.Open(ctx, name)
	if err != nil {
		return nil, err
	}
	defer file.Close()
	content, err := io.ReadAll(io.LimitReader(file, int64(limit)+1))
	if len(content) > limit {
		return nil, ErrTooLarge
	}
	return content, err
}

// WriteFile is Put for content that is in memory.
func WriteFile(ctx context.Context, l Location, name string, content []byte) error {
	return l.Put(ctx, name, writing(content))
}

// CleanupContext returns a context for removing what a failed operation has left, which outlives the cancellation of ctx.
func CleanupContext(ctx context.Context) (context.Context, context.CancelFunc) {
	return context.WithTimeout(context.WithoutCancel(ctx), cleanupTimeout)
}

// writing returns a function that writes content.
func writing(content []byte) func(io.Writer) error {
	return func(w io.Writer) error {
		_, err := w.Write(content)
		return err
	}
}
