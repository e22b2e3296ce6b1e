//go:build s3

package cli

import (
	"context"
	"fmt"
	"net/http"
	"strings"
	"testing"

	"github.com/aws/aws-sdk-go-v2/service/s3"
	"github.com/aws/aws-sdk-go-v2/service/s3/types"

	"github.com/carillon-scheduler/carillon/cli/internal/exit"
	"github.com/carillon-scheduler/carillon/internal/testutil/testserver"
)

// startMinIO starts a server with the bucket "backups", and directs the commands to it.
func startMinIO(t *testing.T) *s3.Client {
	server, err := testserver.StartMinIO(t.TempDir())
	backupMust(t, err)
	t.Cleanup(server.Stop)
	for name, value := range server.Environment() {
		t.Setenv(name, value)
	}
	return server.Client
}

func s3Objects(t *testing.T, minio *s3.Client, prefix string) []types.Object {
	page, err := minio.ListObjectsV2(t.Context(), &s3.ListObjectsV2Input{Bucket: new("backups"), Prefix: &prefix})
	backupMust(t, err)
	return page.Contents
}

// openUploads counts the unfinished multipart uploads of an unencrypted backup. MinIO lists them only by their full name.
func openUploads(t *testing.T, minio *s3.Client, prefix string) (count int) {
	for shard := 1; shard <= 4; shard++ {
		name := fmt.Sprintf("%sshard-%05d.zst", prefix, shard)
		found, err := minio.ListMultipartUploads(t.Context(), &s3.ListMultipartUploadsInput{Bucket: new("backups"), Prefix: &name})
		backupMust(t, err)
		count += len(found.Uploads)
	}
	return count
}

func TestS3(t *testing.T) {
	minio, shared := startMinIO(t), startForBackup(t)
	shared.fillOneShard(12)
	run := func(name string, test func(t *testing.T, s realServer)) {
		t.Run(name, func(t *testing.T) { test(t, realServer{shared.Server, t}) })
	}

	run("an encrypted backup with a multipart file is verified and restored", func(t *testing.T, s realServer) {
		const location = "'s3://backups/nightly/a b+é' --encryption-key-file backup.key"
		s.wantLine("backup create --rate 0 --to "+location, exit.OK, `jobs +56\n`)
		multipart := 0
		for _, object := range s3Objects(t, minio, "nightly/a b+é/") {
			if strings.HasSuffix(*object.ETag, `-2"`) {
				multipart++
			}
		}
		if multipart != 1 {
			t.Errorf("%d files have two parts, want 1", multipart)
		}
		s.wantLine("backup create --to "+location, exit.Failed, "already holds a backup")
		wantVerify(t, "--from "+location, exit.OK, `result +ok`)
		wantVerify(t, "--checksums-only --from "+location, exit.OK, `result +ok`)
		wantVerify(t, "--from s3://backups/nightly", exit.Failed, "there is no backup")
		code, out := runWords(t.Context(), words("backup restore --data restored -o json --from "+location)...)
		if code != exit.OK || !strings.Contains(out, `"jobs": 56`) {
			t.Errorf("restore: exit %d\n%s", code, out)
		}
	})

	run("an interrupted upload is incomplete while it runs and leaves nothing", func(t *testing.T, s realServer) {
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		s.createHooked(ctx, "--rate 0 --to s3://backups/cut", func(string) *http.Response {
			if ctx.Err() == nil && openUploads(t, minio, "cut/") > 0 {
				wantVerify(t, "--from s3://backups/cut", exit.Failed, "the backup is incomplete")
				s.wantLine("backup create --to s3://backups/cut", exit.Failed, "still running or was interrupted")
				cancel()
			}
			return nil
		}, exit.Interrupted, "interrupted")
		if objects, uploads := s3Objects(t, minio, "cut/"), openUploads(t, minio, "cut/"); len(objects) > 0 || uploads > 0 {
			t.Errorf("%d objects and %d uploads remain", len(objects), uploads)
		}
	})

	run("missing and replaced objects are found", func(t *testing.T, s realServer) {
		s.must(words("backup create --rate 0 --to s3://backups/damaged/")...)
		bucket := new("backups")
		_, err := minio.DeleteObject(t.Context(), &s3.DeleteObjectInput{Bucket: bucket, Key: new("damaged/shard-00001.zst")})
		backupMust(t, err)
		other := &s3.PutObjectInput{Bucket: bucket, Key: new("damaged/shard-00002.zst"), Body: strings.NewReader("other")}
		_, err = minio.PutObject(t.Context(), other)
		backupMust(t, err)
		wantVerify(t, "--from s3://backups/damaged", exit.Failed, `(?s)00001.zst is missing.*00002.zst has 5 bytes`)
	})

	run("a missing bucket and a wrong secret are explained", func(t *testing.T, s realServer) {
		s.wantLine("backup create --to s3://absent/b", exit.Failed, `has no bucket "absent"`)
		wantVerify(t, "--from s3://absent/b", exit.Failed, `has no bucket "absent"`)
		t.Setenv("AWS_SECRET_ACCESS_KEY", "wrong")
		s.wantLine("backup create --to s3://backups/denied", exit.Failed, "denied access")
		wantVerify(t, "--from s3://backups/denied", exit.Failed, "denied access")
	})
}
