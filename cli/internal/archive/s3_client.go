package archive

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/url"
	"strings"
	"time"

	"github.com/minio/minio-go/v7"
	"github.com/minio/minio-go/v7/pkg/credentials"
	"golang.org/x/net/http/httpproxy"
)

const (
	amazonEndpoint = "https://s3.amazonaws.com"
	dialTimeout    = 30 * time.Second
	// stallTimeout ends a transfer during which no byte moves in either direction.
	stallTimeout = 2 * time.Minute
)

// S3Options says how to reach an S3-compatible server.
type S3Options struct {
	// Endpoint is a URL or a host, for which HTTPS is used. Default: Amazon S3.
	Endpoint string
	// Region is the bucket's region. By default the server is asked for it.
	Region string
	// Profile selects a profile of the AWS credentials file, even if the environment has an access key.
	Profile string
	// UseRole takes credentials from the role of the instance, container or pod. Nothing else contacts a metadata service.
	UseRole bool
}

func newS3Client(options S3Options) (minio.Core, error) {
	endpoint, err := parseEndpoint(cmp.Or(options.Endpoint, amazonEndpoint))
	if err != nil {
		return minio.Core{}, err
	}
	secure := endpoint.Scheme == "https"
	transport, err := newTransport(secure)
	if err != nil {
		return minio.Core{}, err
	}
	creds, err := findCredentials(options, &http.Client{Transport: transport})
	if err != nil {
		return minio.Core{}, err
	}
	client, err := minio.New(endpoint.Host, &minio.Options{Creds: creds, Secure: secure, Region: options.Region, Transport: transport})
	if err != nil {
		return minio.Core{}, fmt.Errorf("S3 endpoint: %w", err)
	}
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

func findCredentials(options S3Options, client *http.Client) (*credentials.Credentials, error) {
	if options.UseRole {
		// A metadata service is local to the machine, so a proxy would respond with its own role.
		direct := client.Transport.(*http.Transport).Clone()
		direct.Proxy = nil
		return credentials.New(&credentials.IAM{Client: &http.Client{Transport: direct, Timeout: dialTimeout}}), nil
	}
	sources := []*credentials.Credentials{credentials.NewFileAWSCredentials("", options.Profile)}
	if options.Profile == "" {
		sources = append([]*credentials.Credentials{credentials.NewEnvAWS()}, sources...)
	}
	cause := errors.New("the profile has no access key")
	for _, source := range sources {
		value, err := source.GetWithContext(&credentials.CredContext{Client: client})
		if err == nil && value.AccessKeyID != "" && value.SecretAccessKey != "" {
			return source, nil
		}
		cause = cmp.Or(err, cause)
	}
	return nil, fmt.Errorf("no S3 credentials: set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, add a profile to ~/.aws/credentials, "+
		"or give --s3-use-role (credentials file: %v)", cause)
}

func newTransport(secure bool) (*http.Transport, error) {
	transport, err := minio.DefaultTransport(secure)
	if err != nil {
		return nil, err
	}
	// http.ProxyFromEnvironment does not see HTTPS_PROXY in a process that has started a node; see package control.
	proxy := httpproxy.FromEnvironment().ProxyFunc()
	transport.Proxy = func(r *http.Request) (*url.URL, error) { return proxy(r.URL) }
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
