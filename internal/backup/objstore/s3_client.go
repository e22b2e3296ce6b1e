package objstore

import (
	"cmp"
	"context"
	"crypto/x509"
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/url"
	"strings"
	"time"

	"github.com/minio/minio-go/v7"
	"github.com/minio/minio-go/v7/pkg/credentials"
)

const (
	amazonEndpoint = "https://s3.amazonaws.com"
	dialTimeout    = 30 * time.Second
	// stallTimeout ends a transfer during which no byte moves in either direction.
	stallTimeout = 2 * time.Minute
)

// S3Options says how to reach an S3-compatible server.
type S3Options struct {
	// Endpoint is a URL or a host, for which HTTPS is used. Default: the one in the AWS settings, or Amazon S3.
	Endpoint string
	// Region is the bucket's region. By default the server is asked for it.
	Region string
	// Profile selects a profile of the AWS configuration, even if the environment has an access key.
	Profile string
	// UseRole takes credentials from the role of the instance, container or pod. Without it, a metadata service is contacted only
	// if the profile names one.
	UseRole bool
	// Warn, if set, is called when a request has failed and will be repeated, or when renewed credentials are unusable.
	Warn func(format string, args ...any)
}

func newS3Client(options S3Options) (minio.Core, error) {
	digest := digestAWSFiles()
	settings, err := loadAWSSettings(options)
	if err != nil {
		return minio.Core{}, err
	}
	endpoint, err := parseEndpoint(cmp.Or(options.Endpoint, settings.endpoint()))
	if err != nil {
		return minio.Core{}, err
	}
	secure := endpoint.Scheme == "https"
	transport, err := newTransport(secure, settings.authorities())
	if err != nil {
		return minio.Core{}, err
	}
	provider, err := settings.credentials(options, digest)
	if err != nil {
		return minio.Core{}, err
	}
	client, err := minio.New(endpoint.Host, &minio.Options{
		Creds: credentials.New(provider), Secure: secure, Region: options.Region, Transport: transport,
		MaxRetries: 2, // enough to correct the region; bucket.retry waits through outages
	})
	if err != nil {
		return minio.Core{}, fmt.Errorf("S3 endpoint: %w", err)
	}
	client.SetS3EnableDualstack(settings.dualStack())
	return minio.Core{Client: client}, nil
}

// parseEndpoint does not quote the text in its error, because it may contain a password.
func parseEndpoint(text string) (*url.URL, error) {
	if text = strings.TrimSpace(text); !strings.Contains(text, "://") {
		text = "https://" + text
	}
	u, err := url.Parse(text)
	if err != nil || u.Scheme != "http" && u.Scheme != "https" || u.Host == "" || u.User != nil || strings.Trim(u.Path, "/")+u.RawQuery != "" {
		return nil, errors.New("the S3 endpoint must be https://HOST[:PORT] or http://HOST[:PORT], without a bucket, path or credentials")
	}
	return u, nil
}

func newTransport(secure bool, authorities *x509.CertPool) (*http.Transport, error) {
	transport, err := minio.DefaultTransport(secure)
	if err != nil {
		return nil, err
	}
	if secure && authorities != nil {
		transport.TLSClientConfig.RootCAs = authorities
	}
	transport.Proxy = proxyFor
	transport.DialContext = func(ctx context.Context, network, address string) (net.Conn, error) {
		conn, err := (&net.Dialer{Timeout: dialTimeout}).DialContext(ctx, network, address)
		if err != nil {
			return nil, err
		}
		return stallConn{conn}, nil
	}
	return transport, nil
}

// stallConn enforces stallTimeout. A write also extends the deadline of the read that is waiting for the response.
type stallConn struct{ net.Conn }

// Read implements io.Reader.
func (c stallConn) Read(p []byte) (int, error) {
	_ = c.SetDeadline(time.Now().Add(stallTimeout)) // it fails only if the read will too
	return c.Conn.Read(p)
}

// Write implements io.Writer.
func (c stallConn) Write(p []byte) (int, error) {
	_ = c.SetDeadline(time.Now().Add(stallTimeout)) // it fails only if the write will too
	return c.Conn.Write(p)
}
