// Package testminio runs a MinIO server on loopback for the tests of backups on S3. Only tests import it.
package testminio

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"time"

	"github.com/minio/minio-go/v7"
	"github.com/minio/minio-go/v7/pkg/credentials"

	"github.com/carillon-scheduler/carillon/internal/base/freeport"
)

const user, password = "carillon", "carillon-test-password"

// Server is a running MinIO with the bucket "backups".
type Server struct {
	Client  minio.Core
	process *exec.Cmd
}

// Start runs the minio program from PATH with its files in dir.
func Start(dir string) (*Server, error) {
	address, err := freeport.Addr()
	if err != nil {
		return nil, err
	}
	client, err := minio.NewCore(address, &minio.Options{Creds: credentials.NewStaticV4(user, password, ""), MaxRetries: 1})
	if err != nil {
		return nil, err
	}
	s := &Server{*client, exec.Command("minio", "server", "--address", address, "--quiet", filepath.Join(dir, "minio"))}
	s.process.Env = []string{
		"HOME=" + dir, "MINIO_ROOT_USER=" + user, "MINIO_ROOT_PASSWORD=" + password,
		"MINIO_UPDATE=off", "MINIO_BROWSER=off", "MINIO_CALLHOME_ENABLE=off",
	}
	var log strings.Builder
	s.process.Stdout, s.process.Stderr = &log, &log
	if err := s.process.Start(); err != nil {
		return nil, fmt.Errorf("%w; these tests need MinIO, such as conda-forge's minio-server", err)
	}
	for deadline := time.Now().Add(2 * time.Minute); ; time.Sleep(100 * time.Millisecond) {
		if err := client.MakeBucket(context.Background(), "backups", minio.MakeBucketOptions{}); err == nil {
			return s, nil
		} else if time.Now().After(deadline) {
			s.Stop()
			return nil, fmt.Errorf("MinIO did not start: %w\n%s", err, &log)
		}
	}
}

// Stop kills the server.
func (s *Server) Stop() { _, _ = s.process.Process.Kill(), s.process.Wait() }

// Environment returns the variables that direct an S3 client to the server. All other AWS_ variables of this process are in it with
// empty values, so that a test cannot reach a real account.
func (s *Server) Environment() map[string]string {
	env := map[string]string{
		"AWS_EC2_METADATA_DISABLED": "true", "AWS_CONFIG_FILE": os.DevNull, "AWS_SHARED_CREDENTIALS_FILE": os.DevNull,
		"AWS_ENDPOINT_URL": s.Client.EndpointURL().String(), "AWS_ACCESS_KEY_ID": user, "AWS_SECRET_ACCESS_KEY": password,
	}
	for _, variable := range os.Environ() {
		if name, _, _ := strings.Cut(variable, "="); strings.HasPrefix(name, "AWS_") && env[name] == "" {
			env[name] = ""
		}
	}
	return env
}
