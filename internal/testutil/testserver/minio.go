package testserver

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/credentials"
	"github.com/aws/aws-sdk-go-v2/service/s3"

	"github.com/carillon-scheduler/carillon/internal/launch"
)

const user, password = "carillon", "carillon-test-password"

// MinIO is a running MinIO with the bucket "backups".
type MinIO struct {
	Client  *s3.Client
	process *launch.Process
}

// StartMinIO runs the minio program from PATH with its files in dir.
func StartMinIO(dir string) (*MinIO, error) {
	address, err := launch.FreeAddr()
	if err != nil {
		return nil, err
	}
	client := s3.New(s3.Options{
		BaseEndpoint: new("http://" + address), UsePathStyle: true, Region: "us-east-1", Retryer: aws.NopRetryer{},
		Credentials: credentials.NewStaticCredentialsProvider(user, password, ""),
	})
	cmd := exec.Command("minio", "server", "--address", address, "--quiet", filepath.Join(dir, "minio"))
	cmd.Env = []string{
		"HOME=" + dir, "MINIO_ROOT_USER=" + user, "MINIO_ROOT_PASSWORD=" + password,
		"MINIO_UPDATE=off", "MINIO_BROWSER=off", "MINIO_CALLHOME_ENABLE=off",
	}
	p, err := launch.Start(cmd)
	if err != nil {
		return nil, fmt.Errorf("%w; these tests need MinIO, such as conda-forge's minio-server", err)
	}
	s := &MinIO{client, p}
	makeBucket := func(ctx context.Context) error {
		_, err := client.CreateBucket(ctx, &s3.CreateBucketInput{Bucket: new("backups")})
		return err
	}
	if err := p.Await(context.Background(), 2*time.Minute, makeBucket); err != nil {
		s.Stop()
		return nil, fmt.Errorf("MinIO did not start: %w", p.Explain(err))
	}
	return s, nil
}

// Stop kills the server.
func (s *MinIO) Stop() { _ = s.process.Kill() }

// Environment returns the variables that direct an S3 client to the server. All other AWS_ variables of this process are in it with
// empty values, so that a test cannot reach a real account.
func (s *MinIO) Environment() map[string]string {
	env := map[string]string{
		"AWS_EC2_METADATA_DISABLED": "true", "AWS_CONFIG_FILE": os.DevNull, "AWS_SHARED_CREDENTIALS_FILE": os.DevNull,
		"AWS_ENDPOINT_URL": *s.Client.Options().BaseEndpoint, "AWS_ACCESS_KEY_ID": user, "AWS_SECRET_ACCESS_KEY": password,
	}
	for _, variable := range os.Environ() {
		if name, _, _ := strings.Cut(variable, "="); strings.HasPrefix(name, "AWS_") && env[name] == "" {
			env[name] = ""
		}
	}
	return env
}
