package objstore

import (
	"cmp"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"sync"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/config"
)

// renewingCredentials resolves the credentials again when the AWS configuration or credentials file has changed. The SDK reads these
// two only once, unlike token files.
type renewingCredentials struct {
	options S3Options

	mu sync.Mutex
	// digest is that of the files just before they were last loaded.
	digest  string
	current aws.CredentialsProvider
}

// Retrieve implements aws.CredentialsProvider.
func (r *renewingCredentials) Retrieve(ctx context.Context) (aws.Credentials, error) {
	provider, err := call(ctx, func() (aws.CredentialsProvider, error) { return r.provider(), nil })
	if err != nil {
		return aws.Credentials{}, err
	}
	found, err := provider.Retrieve(ctx)
	// The S3 client caches credentials until they expire, but the files must be checked for every request.
	found.CanExpire, found.Expires = true, time.Time{}
	return found, err
}

// provider keeps the previous credentials while the files have none, as they may in the middle of a renewal.
func (r *renewingCredentials) provider() aws.CredentialsProvider {
	r.mu.Lock()
	defer r.mu.Unlock()
	digest := digestAWSFiles()
	if digest == r.digest {
		return r.current
	}
	r.digest = digest
	settings, err := loadAWSSettings(r.options)
	if err == nil && !settings.hasCredentials() {
		err = errors.New("they have no credentials")
	}
	if err == nil {
		r.current = settings.config.Credentials
	} else if r.options.Warn != nil {
		r.options.Warn("keeping the previous S3 credentials, because the changed AWS files are unusable: %v", err)
	}
	return r.current
}

// digestAWSFiles covers the content, because a renewal may change neither size nor time. It is empty if either file is a pipe, which
// can be read only once.
func digestAWSFiles() (digest string) {
	for _, path := range []string{
		cmp.Or(os.Getenv("AWS_CONFIG_FILE"), config.DefaultSharedConfigFilename()),
		cmp.Or(os.Getenv("AWS_SHARED_CREDENTIALS_FILE"), config.DefaultSharedCredentialsFilename()),
	} {
		var content []byte
		if info, err := os.Stat(path); err == nil && info.Mode().IsRegular() {
			content, _ = os.ReadFile(path) // the SDK also treats an unreadable file as empty
		} else if err == nil && info.Mode()&fs.ModeNamedPipe != 0 {
			return ""
		}
		digest += fmt.Sprintf("%x", sha256.Sum256(content))
	}
	return digest
}
