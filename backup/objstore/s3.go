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
	"net/netip"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/service/s3"
	"github.com/aws/aws-sdk-go-v2/service/s3/types"
)

const (
	// partBytes is the size of the only upload buffer. With maxParts, it limits one shard's file to 78 GiB.
	partBytes = 8 << 20
	maxParts  = 10000
)

// bucket is a Location on an S3-compatible server.
type bucket struct {
	client *s3Client
	// prefix is empty or ends with a slash.
	name, prefix string
	warn         func(format string, args ...any)
}

var bucketName = regexp.MustCompile(`^[A-Za-z0-9][\w.-]{1,61}[A-Za-z0-9]$`)

func parseBucket(path string) (Location, error) {
	name, prefix, _ := strings.Cut(path, "/")
	if ip, _ := netip.ParseAddr(name); ip.IsValid() || !bucketName.MatchString(name) {
		return nil, fmt.Errorf("%q is not a bucket name; write s3://BUCKET/PREFIX, and give a server's address with --s3-endpoint", name)
	}
	if prefix = strings.Trim(prefix, "/"); prefix != "" {
		prefix += "/"
	}
	return &bucket{name: name, prefix: prefix}, nil
}

func (b *bucket) String() string { return strings.TrimSuffix("s3://"+b.name+"/"+b.prefix, "/") }

func (b *bucket) key(name string) *string { return new(b.prefix + name) }

// explain names the server in an error and translates the responses that Location specifies. It does not wrap network errors,
// which the CLI would attribute to the cluster.
func (b *bucket) explain(ctx context.Context, err error) error {
	switch response, server := responseOf(err), b.client.server; {
	case err == nil:
		return nil
	case ctx.Err() != nil:
		return ctx.Err()
	case response.code == "NoSuchKey":
		return fs.ErrNotExist
	case response.status == http.StatusPreconditionFailed:
		return fs.ErrExist
	case response.code == "NoSuchBucket":
		return fmt.Errorf("S3 server %s has no bucket %q; create it first", server, b.name)
	case response.status == http.StatusForbidden:
		return fmt.Errorf("S3 server %s denied access (%s); check the credentials and the bucket's policy", server, response.text)
	default:
		return fmt.Errorf("S3 server %s: %s", server, response.text)
	}
}

// IsEmpty implements Location.
func (b *bucket) IsEmpty(ctx context.Context) (bool, error) {
	objects, err := b.list(ctx, b.prefix, true)
	return err == nil && len(objects) == 0, err
}

// List implements Location.
func (b *bucket) List(ctx context.Context, folder string) ([]Object, error) {
	if folder != "" {
		folder += "/"
	}
	return b.list(ctx, b.prefix+folder, false)
}

// list returns what is directly under a prefix. With isProbe, it stops as soon as it has found something.
func (b *bucket) list(ctx context.Context, prefix string, isProbe bool) (objects []Object, _ error) {
	request := &s3.ListObjectsV2Input{Bucket: &b.name, Prefix: &prefix, Delimiter: new("/")}
	if isProbe {
		request.MaxKeys = new(int32(2))
	}
	add := func(key *string, size *int64) {
		// Web consoles represent an empty folder by an object with the folder's name.
		if name, isFolder := strings.CutSuffix(strings.TrimPrefix(aws.ToString(key), prefix), "/"); name != "" {
			objects = append(objects, Object{Name: name, Size: aws.ToInt64(size), IsFolder: isFolder})
		}
	}
	for hasMore := true; hasMore && (!isProbe || len(objects) == 0); {
		page, err := send(ctx, b, (*s3.Client).ListObjectsV2, request)
		if err != nil {
			return nil, b.explain(ctx, err)
		}
		hasMore, request.ContinuationToken = aws.ToBool(page.IsTruncated), page.NextContinuationToken
		if page.IsTruncated == nil && page.Name == nil || hasMore && aws.ToString(page.NextContinuationToken) == "" {
			return nil, b.explain(ctx, errors.New("the list of objects is incomplete; the server must support ListObjectsV2"))
		}
		for _, object := range page.Contents {
			add(object.Key, object.Size)
		}
		for _, folder := range page.CommonPrefixes {
			add(folder.Prefix, nil)
		}
	}
	slices.SortFunc(objects, func(x, y Object) int { return strings.Compare(x.Name, y.Name) })
	return objects, nil
}

// Create implements Location.
func (b *bucket) Create(ctx context.Context, name string, content []byte) error {
	err := b.putObject(ctx, name, content, new("*"))
	if responseOf(err).status == http.StatusNotImplemented { // the server has no conditional writes
		err = b.putObject(ctx, name, content, nil)
	}
	if err = b.explain(ctx, err); errors.Is(err, fs.ErrExist) {
		// The file is ours if the request was repeated after its response was lost.
		if stored, readErr := ReadFile(ctx, b, name, len(content)); readErr == nil && bytes.Equal(stored, content) {
			return nil
		}
	}
	return err
}

func (b *bucket) putObject(ctx context.Context, name string, content []byte, ifNoneMatch *string) error {
	request := &s3.PutObjectInput{Bucket: &b.name, Key: b.key(name), ContentMD5: contentMD5(content), IfNoneMatch: ifNoneMatch}
	return b.retry(ctx, func(client *s3.Client) error {
		request.Body = bytes.NewReader(content)
		_, err := client.PutObject(ctx, request)
		return err
	})
}

// contentMD5 lets the server detect damage in transit. Buckets with object lock require it.
func contentMD5(content []byte) *string {
	sum := md5.Sum(content)
	return new(base64.StdEncoding.EncodeToString(sum[:]))
}

// Put implements Location.
func (b *bucket) Put(ctx context.Context, name string, write func(io.Writer) error) error {
	u := &upload{ctx: ctx, bucket: b, name: name}
	err := write(u)
	if err == nil {
		err = u.finish()
	}
	if err != nil && u.id != nil {
		cleanup, cancel := withGrace(ctx, cleanupTimeout)
		defer cancel()
		// Parts that remain are not visible as an object.
		request := &s3.AbortMultipartUploadInput{Bucket: &b.name, Key: b.key(name), UploadId: u.id}
		_, _ = send(cleanup, b, (*s3.Client).AbortMultipartUpload, request)
	}
	return err
}

// upload writes one object: with a single request if it fits in one part, and otherwise part by part.
type upload struct {
	ctx    context.Context
	bucket *bucket
	name   string
	buffer bytes.Buffer
	// id is nil until the first part is sent.
	id    *string
	parts []types.CompletedPart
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

func (u *upload) sendPart() error {
	b, content := u.bucket, u.buffer.Bytes()
	if len(u.parts) == maxParts {
		return fmt.Errorf("the file exceeds %d GiB, the limit for S3; back up to a directory instead", partBytes*maxParts>>30)
	}
	if u.id == nil {
		created, err := send(u.ctx, b, (*s3.Client).CreateMultipartUpload, &s3.CreateMultipartUploadInput{Bucket: &b.name, Key: b.key(u.name)})
		if err != nil {
			return b.explain(u.ctx, err)
		}
		u.id = created.UploadId
	}
	number := new(int32(len(u.parts) + 1))
	request := &s3.UploadPartInput{Bucket: &b.name, Key: b.key(u.name), UploadId: u.id, PartNumber: number, ContentMD5: contentMD5(content)}
	err := b.retry(u.ctx, func(client *s3.Client) error {
		request.Body = bytes.NewReader(content)
		part, err := client.UploadPart(u.ctx, request)
		if err == nil {
			u.parts = append(u.parts, types.CompletedPart{PartNumber: number, ETag: part.ETag})
		}
		return err
	})
	if err != nil {
		return b.explain(u.ctx, err)
	}
	u.sent += int64(len(content))
	u.buffer.Reset()
	return nil
}

func (u *upload) finish() error {
	b := u.bucket
	if u.id == nil {
		return b.explain(u.ctx, b.putObject(u.ctx, u.name, u.buffer.Bytes(), nil))
	}
	if err := u.sendPart(); err != nil {
		return err
	}
	return b.explain(u.ctx, b.retry(u.ctx, u.complete))
}

// complete joins the parts. If the response to an earlier attempt was lost, the upload is gone and the object exists. Callers do not
// write large objects of the same name concurrently.
func (u *upload) complete(client *s3.Client) error {
	b := u.bucket
	joined, err := client.CompleteMultipartUpload(u.ctx, &s3.CompleteMultipartUploadInput{
		Bucket: &b.name, Key: b.key(u.name), UploadId: u.id, MultipartUpload: &types.CompletedMultipartUpload{Parts: u.parts},
	})
	if err == nil && joined.Bucket == nil && joined.ETag == nil {
		return io.ErrUnexpectedEOF // the status is sent before the result is known
	}
	if responseOf(err).code != "NoSuchUpload" {
		return err
	}
	object, statErr := client.HeadObject(u.ctx, &s3.HeadObjectInput{Bucket: &b.name, Key: b.key(u.name)})
	if isTemporary(statErr) || statErr == nil && aws.ToInt64(object.ContentLength) == u.sent {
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

func (d *download) request(client *s3.Client) error {
	request := &s3.GetObjectInput{Bucket: &d.bucket.name, Key: d.bucket.key(d.name)}
	if d.offset > 0 || d.last != "" {
		request.Range = new(fmt.Sprintf("bytes=%d-%s", d.offset, d.last))
	}
	switch object, err := client.GetObject(d.ctx, request); {
	case err == nil:
		d.body = object.Body
	case responseOf(err).status == http.StatusRequestedRangeNotSatisfiable: // the object ends before the offset
		d.body = http.NoBody
	default:
		return err
	}
	return nil
}

// Read implements io.Reader.
func (d *download) Read(p []byte) (int, error) {
	n, err := d.body.Read(p)
	if n == 0 && err != nil && err != io.EOF {
		failed := d.bucket.retry(d.ctx, func(client *s3.Client) error {
			_ = d.body.Close() // it has already failed
			if err := d.request(client); err != nil {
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
	_, err := send(ctx, b, (*s3.Client).DeleteObject, &s3.DeleteObjectInput{Bucket: &b.name, Key: b.key(name)})
	if err := b.explain(ctx, err); !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return nil
}
