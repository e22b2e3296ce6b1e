package objstore

import (
	"bytes"
	"context"
	"crypto/md5"
	"encoding/base64"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net/http"
	"slices"
	"strconv"
	"strings"

	"github.com/minio/minio-go/v7"
	"github.com/minio/minio-go/v7/pkg/s3utils"
)

const (
	// partBytes is the size of the only upload buffer. With maxParts, it limits one shard's file to 78 GiB.
	partBytes = 8 << 20
	maxParts  = 10000
)

// bucket is a Location on an S3-compatible server.
type bucket struct {
	client minio.Core
	// prefix is empty or ends with a slash.
	name, prefix string
	warn         func(format string, args ...any)
}

func parseBucket(path string) (Location, error) {
	name, prefix, _ := strings.Cut(path, "/")
	if err := s3utils.CheckValidBucketName(name); err != nil || strings.Contains(name, ":") {
		return nil, fmt.Errorf("%q is not a bucket name; write s3://BUCKET/PREFIX, and give a server's address with --s3-endpoint", name)
	}
	if prefix = strings.Trim(prefix, "/"); prefix != "" {
		prefix += "/"
	}
	return &bucket{name: name, prefix: prefix}, nil
}

func (b *bucket) String() string { return strings.TrimSuffix("s3://"+b.name+"/"+b.prefix, "/") }

// explain names the server in an error and translates the responses that Location specifies. It does not wrap network errors,
// which the CLI would attribute to the cluster.
func (b *bucket) explain(ctx context.Context, err error) error {
	response := minio.ToErrorResponse(err)
	server := b.client.EndpointURL()
	switch {
	case err == nil:
		return nil
	case ctx.Err() != nil:
		return ctx.Err()
	case response.Code == minio.NoSuchKey:
		return fs.ErrNotExist
	case response.StatusCode == http.StatusPreconditionFailed:
		return fs.ErrExist
	case response.Code == minio.NoSuchBucket:
		return fmt.Errorf("S3 server %s has no bucket %q; create it first", server, b.name)
	case response.StatusCode == http.StatusForbidden:
		return fmt.Errorf("S3 server %s denied access (%s: %v); check the credentials and the bucket's policy", server, response.Code, err)
	}
	return fmt.Errorf("S3 server %s: %v", server, err)
}

// IsEmpty implements Location.
func (b *bucket) IsEmpty(ctx context.Context) (empty bool, err error) {
	err = b.retry(ctx, func() error {
		for object := range b.client.Client.ListObjectsIter(ctx, b.name, minio.ListObjectsOptions{Prefix: b.prefix, MaxKeys: 2}) {
			// Web consoles represent an empty folder by an object with the folder's name.
			if object.Err != nil || object.Key != b.prefix {
				return object.Err
			}
		}
		empty = ctx.Err() == nil
		return ctx.Err()
	})
	return empty, b.explain(ctx, err)
}

// List implements Location.
func (b *bucket) List(ctx context.Context, folder string) (objects []Object, err error) {
	prefix := b.prefix
	if folder != "" {
		prefix += folder + "/"
	}
	err = b.retry(ctx, func() error {
		objects = nil
		for object := range b.client.Client.ListObjectsIter(ctx, b.name, minio.ListObjectsOptions{Prefix: prefix}) {
			if object.Err != nil {
				return object.Err
			}
			if name, isFolder := strings.CutSuffix(strings.TrimPrefix(object.Key, prefix), "/"); name != "" {
				objects = append(objects, Object{Name: name, Size: object.Size, IsFolder: isFolder})
			}
		}
		return ctx.Err()
	})
	slices.SortFunc(objects, func(x, y Object) int { return strings.Compare(x.Name, y.Name) }) // each page has its files first
	return objects, b.explain(ctx, err)
}

// Create implements Location.
func (b *bucket) Create(ctx context.Context, name string, content []byte) error {
	var ifAbsent minio.PutObjectOptions
	ifAbsent.SetMatchETagExcept("*")
	err := b.putObject(ctx, name, content, ifAbsent)
	if minio.ToErrorResponse(err).StatusCode == http.StatusNotImplemented { // the server has no conditional writes
		err = b.putObject(ctx, name, content, minio.PutObjectOptions{})
	}
	if err = b.explain(ctx, err); errors.Is(err, fs.ErrExist) {
		// The file is ours if the request was repeated after its response was lost.
		if stored, readErr := ReadFile(ctx, b, name, len(content)); readErr == nil && bytes.Equal(stored, content) {
			return nil
		}
	}
	return err
}

func (b *bucket) putObject(ctx context.Context, name string, content []byte, options minio.PutObjectOptions) error {
	options.DisableContentSha256 = true // avoids chunked signing, which not every server has
	return b.retry(ctx, func() error {
		_, err := b.client.PutObject(ctx, b.name, b.prefix+name, bytes.NewReader(content), int64(len(content)), contentMD5(content), "", options)
		return err
	})
}

// contentMD5 lets the server detect damage in transit. Buckets with object lock require it.
func contentMD5(content []byte) string {
	sum := md5.Sum(content)
	return base64.StdEncoding.EncodeToString(sum[:])
}

// Put implements Location.
func (b *bucket) Put(ctx context.Context, name string, write func(io.Writer) error) error {
	u := &upload{ctx: ctx, bucket: b, name: name}
	err := write(u)
	if err == nil {
		err = u.finish()
	}
	if err != nil && u.id != "" {
		cleanup, cancel := withGrace(ctx, cleanupTimeout)
		defer cancel()
		// Parts that remain are not visible as an object.
		_ = b.retry(cleanup, func() error { return b.client.AbortMultipartUpload(cleanup, b.name, b.prefix+name, u.id) })
	}
	return err
}

// upload writes one object: with a single request if it fits in one part, and otherwise part by part.
type upload struct {
	ctx    context.Context
	bucket *bucket
	name   string
	buffer bytes.Buffer
	// id is empty until the first part is sent.
	id    string
	parts []minio.CompletePart
	sent  int64
}

// Write implements io.Writer.
func (u *upload) Write(p []byte) (written int, err error) {
	for written < len(p) {
		if u.buffer.Len() == partBytes {
			if err := u.sendPart(); err != nil {
				return written, err
			}
		}
		n, _ := u.buffer.Write(p[written:min(len(p), written+partBytes-u.buffer.Len())])
		written += n
	}
	return written, nil
}

func (u *upload) sendPart() (err error) {
	b, content := u.bucket, u.buffer.Bytes()
	if len(u.parts) == maxParts {
		return fmt.Errorf("the file exceeds %d GiB, the limit for S3; back up to a directory instead", partBytes*maxParts>>30)
	}
	if u.id == "" {
		err = b.retry(u.ctx, func() (err error) {
			u.id, err = b.client.NewMultipartUpload(u.ctx, b.name, b.prefix+u.name, minio.PutObjectOptions{})
			return err
		})
		if err != nil {
			return b.explain(u.ctx, err)
		}
	}
	var part minio.ObjectPart
	options := minio.PutObjectPartOptions{Md5Base64: contentMD5(content), DisableContentSha256: true}
	err = b.retry(u.ctx, func() (err error) {
		part, err = b.client.PutObjectPart(u.ctx, b.name, b.prefix+u.name, u.id, len(u.parts)+1, bytes.NewReader(content), int64(len(content)), options)
		return err
	})
	if err != nil {
		return b.explain(u.ctx, err)
	}
	u.parts = append(u.parts, minio.CompletePart{PartNumber: part.PartNumber, ETag: part.ETag})
	u.sent += int64(len(content))
	u.buffer.Reset()
	return nil
}

func (u *upload) finish() error {
	b := u.bucket
	if u.id == "" {
		return b.explain(u.ctx, b.putObject(u.ctx, u.name, u.buffer.Bytes(), minio.PutObjectOptions{}))
	}
	if err := u.sendPart(); err != nil {
		return err
	}
	return b.explain(u.ctx, b.retry(u.ctx, u.complete))
}

// complete joins the parts. If the response to an earlier attempt was lost, the upload is gone and the object exists. Callers do not
// write large objects of the same name concurrently.
func (u *upload) complete() error {
	b := u.bucket
	_, err := b.client.CompleteMultipartUpload(u.ctx, b.name, b.prefix+u.name, u.id, u.parts, minio.PutObjectOptions{})
	if minio.ToErrorResponse(err).Code != minio.NoSuchUpload {
		return err
	}
	object, statErr := b.client.StatObject(u.ctx, b.name, b.prefix+u.name, minio.StatObjectOptions{})
	if isTemporary(statErr) || statErr == nil && object.Size == u.sent {
		return statErr
	}
	return err
}

// Open implements Location.
func (b *bucket) Open(ctx context.Context, name string) (io.ReadCloser, error) {
	return (&download{ctx: ctx, bucket: b, name: name}).start()
}

// OpenRange implements Location.
func (b *bucket) OpenRange(ctx context.Context, name string, offset, length int64) (io.ReadCloser, error) {
	return (&download{ctx: ctx, bucket: b, name: name, offset: offset, last: strconv.FormatInt(offset+length-1, 10)}).start()
}

// download reads one object, and resumes where it was if the connection breaks.
type download struct {
	ctx    context.Context
	bucket *bucket
	name   string
	body   io.ReadCloser
	offset int64
	// last is the offset of the last byte to read, or empty for the end of the object.
	last string
}

func (d *download) start() (io.ReadCloser, error) {
	if err := d.bucket.retry(d.ctx, d.request); err != nil {
		return nil, d.bucket.explain(d.ctx, err)
	}
	return d, nil
}

func (d *download) request() error {
	var options minio.GetObjectOptions
	if d.offset > 0 || d.last != "" {
		options.Set("Range", fmt.Sprintf("bytes=%d-%s", d.offset, d.last))
	}
	body, _, _, err := d.bucket.client.GetObject(d.ctx, d.bucket.name, d.bucket.prefix+d.name, options)
	if minio.ToErrorResponse(err).StatusCode == http.StatusRequestedRangeNotSatisfiable { // the object ends before the offset
		body, err = http.NoBody, nil
	}
	if err != nil {
		return err
	}
	d.body = body
	return nil
}

// Read implements io.Reader.
func (d *download) Read(p []byte) (int, error) {
	n, err := d.body.Read(p)
	if n == 0 && err != nil && err != io.EOF {
		failed := d.bucket.retry(d.ctx, func() error {
			_ = d.body.Close() // it has already failed
			if err := d.request(); err != nil {
				return err
			}
			if n, err = d.body.Read(p); n > 0 || err == io.EOF {
				return nil
			}
			return err
		})
		if failed != nil {
			return 0, d.bucket.explain(d.ctx, failed)
		}
	}
	d.offset += int64(n)
	if err != io.EOF {
		err = nil // the next read repeats it
	}
	return n, err
}

// Close implements io.Closer.
func (d *download) Close() error { return d.body.Close() }

// Remove implements Location.
func (b *bucket) Remove(ctx context.Context, name string) error {
	err := b.retry(ctx, func() error { return b.client.RemoveObject(ctx, b.name, b.prefix+name, minio.RemoveObjectOptions{}) })
	if err := b.explain(ctx, err); !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return nil
}
