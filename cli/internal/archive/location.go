package archive

import (
	"context"
	"fmt"
	"io"
	"strings"
)

// Location is a directory or an S3 prefix that holds at most one backup.
type Location interface {
	// String returns the location as it was given.
	String() string

	isEmpty(ctx context.Context) (bool, error)
	// reserve creates the marker file. Of several concurrent calls, all but one fail with fs.ErrExist.
	reserve(ctx context.Context, content []byte) error
	// put stores what write writes. The file appears completely and durably, or not at all. An error of write is returned as is.
	put(ctx context.Context, name string, write func(io.Writer) error) error
	// open fails with fs.ErrNotExist if there is no such file.
	open(ctx context.Context, name string) (io.ReadCloser, error)
	// remove succeeds if there is no such file.
	remove(ctx context.Context, name string) error
}

// ParseLocation parses the path of a directory, or s3://bucket/prefix. It does not connect.
func ParseLocation(text string, options S3Options) (Location, error) {
	scheme, rest, isURL := strings.Cut(text, ":/")
	// One letter is a Windows drive.
	if !isURL || len(scheme) < 2 || strings.ContainsAny(scheme, `/\`) {
		return directory(text), nil
	}
	if path, ok := strings.CutPrefix(rest, "/"); ok && strings.EqualFold(scheme, "s3") {
		return newBucket(path, options)
	}
	return nil, fmt.Errorf("%q is neither a directory nor s3://BUCKET/PREFIX; the address of an S3-compatible server belongs in --s3-endpoint", text)
}
