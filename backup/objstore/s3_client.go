package objstore

import (
	"bytes"
	"cmp"
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/xml"
	"errors"
	"io"
	"net"
	"net/http"
	"net/url"
	"regexp"
	"strings"
	"sync/atomic"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/service/s3"
	"github.com/aws/smithy-go/middleware"
	smithyhttp "github.com/aws/smithy-go/transport/http"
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

// s3Client holds the SDK's client for one bucket.
type s3Client struct {
	// server is the endpoint, for messages.
	server  string
	options s3.Options
	// initial is for the configured region. located is for the bucket's, and is nil until that is known.
	initial *s3.Client
	located atomic.Pointer[s3.Client]
}

// virtualHosts matches the servers that expect the bucket in the host's name. All others get it in the path.
var virtualHosts = regexp.MustCompile(`^s3[.-].*amazonaws\.com(\.cn)?$|\.aliyuncs\.com$`)

func newS3Client(options S3Options) (*s3Client, error) {
	digest := digestAWSFiles()
	settings, err := loadAWSSettings(options)
	if err != nil {
		return nil, err
	}
	endpoint, err := parseEndpoint(cmp.Or(options.Endpoint, settings.endpoint()))
	if err != nil {
		return nil, err
	}
	provider, err := settings.credentials(options, digest)
	if err != nil {
		return nil, err
	}
	o := s3.Options{
		Credentials: provider, HTTPClient: newHTTPClient(settings.authorities()), Retryer: aws.NopRetryer{},
		// Not every server has the newer checksums or "Expect: 100-continue".
		RequestChecksumCalculation:   aws.RequestChecksumCalculationWhenRequired,
		ResponseChecksumValidation:   aws.ResponseChecksumValidationWhenRequired,
		ContinueHeaderThresholdBytes: -1,
	}
	o.APIOptions = append(o.APIOptions, func(stack *middleware.Stack) error {
		return stack.Finalize.Insert(middleware.FinalizeMiddlewareFunc("portable", makePortable), "Signing", middleware.Before)
	})
	c := &s3Client{server: endpoint.Scheme + "://" + endpoint.Host}
	if strings.HasSuffix(c.server, "://s3.amazonaws.com") {
		o.EndpointOptions = settings.amazonEndpoints()
		o.EndpointOptions.DisableHTTPS = endpoint.Scheme == "http"
	} else {
		o.BaseEndpoint, o.UsePathStyle = &c.server, !virtualHosts.MatchString(endpoint.Hostname())
	}
	c.options = o
	c.initial = c.forRegion(settings.config.Region)
	if options.Region != "" {
		c.located.Store(c.initial)
	}
	return c, nil
}

// forRegion returns a client that signs for a region. The SDK accepts only a region that can be part of a host name, but a server with its
// own address may have any, so there the region goes only to the signer.
func (c *s3Client) forRegion(region string) *s3.Client {
	o := c.options
	if o.BaseEndpoint == nil {
		o.Region = region
		return s3.New(o)
	}
	o.Region = "us-east-1"
	return s3.New(o, s3.WithSigV4SigningRegion(region))
}

// makePortable removes two additions of the SDK that Amazon S3 does not need, and that other servers and proxies refuse or rewrite.
func makePortable(ctx context.Context, in middleware.FinalizeInput, next middleware.FinalizeHandler) (
	middleware.FinalizeOutput, middleware.Metadata, error,
) {
	request := in.Request.(*smithyhttp.Request)
	query := request.URL.Query()
	query.Del("x-id")
	request.URL.RawQuery = query.Encode()
	request.Header.Del("Accept-Encoding")
	return next.HandleFinalize(ctx, in)
}

// inRegionOf returns the client for a bucket's region, which it asks the server for if necessary.
func (c *s3Client) inRegionOf(ctx context.Context, bucket string) (*s3.Client, error) {
	if client := c.located.Load(); client != nil {
		return client, nil
	}
	responses := &regionRecorder{next: c.options.HTTPClient}
	record := func(o *s3.Options) { o.HTTPClient = responses }
	location, err := c.initial.GetBucketLocation(ctx, &s3.GetBucketLocationInput{Bucket: &bucket}, record)
	switch r := responseOf(err); {
	case err == nil && location.LocationConstraint == "EU":
		responses.region = "eu-west-1"
	case err == nil:
		responses.region = cmp.Or(strings.TrimSpace(string(location.LocationConstraint)), "us-east-1")
	case responses.region != "":
	case r.code == "AccessDenied", r.status == http.StatusNotImplemented, r.status == http.StatusBadRequest:
		// Amazon S3 names the region in every response to this request, even in a refusal.
		if _, err := c.initial.HeadBucket(ctx, &s3.HeadBucketInput{Bucket: &bucket}, record); isTemporary(err) || ctx.Err() != nil {
			return nil, cmp.Or(ctx.Err(), err)
		}
	default:
		return nil, err
	}
	client := c.initial
	if responses.region != "" {
		client = c.forRegion(responses.region)
	}
	c.located.Store(client)
	return client, nil
}

// regionRecorder notes the region that a response names. The SDK drops it from errors.
type regionRecorder struct {
	next   s3.HTTPClient
	region string
}

// Do implements s3.HTTPClient.
func (r *regionRecorder) Do(request *http.Request) (*http.Response, error) {
	res, err := r.next.Do(request)
	if err != nil {
		return nil, err
	}
	defer res.Body.Close()
	body, err := io.ReadAll(io.LimitReader(res.Body, 1<<20))
	var refusal struct{ Region string }
	_ = xml.Unmarshal(body, &refusal) // the SDK reports a malformed body
	r.region, res.Body = cmp.Or(res.Header.Get("X-Amz-Bucket-Region"), refusal.Region), io.NopCloser(bytes.NewReader(body))
	return res, err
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

// newHTTPClient returns a client for HTTP/1, which stallConn needs. It follows no redirects.
func newHTTPClient(authorities *x509.CertPool) *http.Client {
	transport := &http.Transport{
		Proxy: proxyFor, TLSClientConfig: &tls.Config{RootCAs: authorities}, DisableCompression: true, MaxIdleConnsPerHost: 16,
		TLSHandshakeTimeout: dialTimeout, ResponseHeaderTimeout: time.Minute, IdleConnTimeout: time.Minute,
	}
	transport.DialContext = func(ctx context.Context, network, address string) (net.Conn, error) {
		conn, err := (&net.Dialer{Timeout: dialTimeout}).DialContext(ctx, network, address)
		if err != nil {
			return nil, err
		}
		return stallConn{conn}, nil
	}
	return &http.Client{Transport: transport, CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse }}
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
