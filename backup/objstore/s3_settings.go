package objstore

import (
	"cmp"
	"context"
	"crypto/x509"
	"errors"
	"fmt"
	"net/http"
	"net/netip"
	"net/url"
	"os"
	"strings"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"
	awshttp "github.com/aws/aws-sdk-go-v2/aws/transport/http"
	"github.com/aws/aws-sdk-go-v2/config"
	"github.com/aws/aws-sdk-go-v2/credentials/ec2rolecreds"
	"github.com/aws/aws-sdk-go-v2/credentials/endpointcreds"
	"github.com/aws/aws-sdk-go-v2/credentials/stscreds"
	"github.com/aws/aws-sdk-go-v2/feature/ec2/imds"
	"github.com/aws/aws-sdk-go-v2/service/s3"
	"github.com/aws/aws-sdk-go-v2/service/sts"
	"golang.org/x/net/http/httpproxy"
)

// awsSettings is what the AWS environment variables and configuration files say.
type awsSettings struct {
	config  aws.Config
	env     config.EnvConfig
	profile config.SharedConfig
}

// loadAWSSettings makes no request. Credentials are fetched when they are first used.
func loadAWSSettings(options S3Options) (s awsSettings, err error) {
	client := awshttp.NewBuildableClient().WithTimeout(dialTimeout).WithTransportOptions(func(t *http.Transport) { t.Proxy = proxyFor })
	s.config, err = config.LoadDefaultConfig(context.Background(),
		config.WithSharedConfigProfile(options.Profile), config.WithRegion(options.Region), config.WithDefaultRegion("us-east-1"),
		config.WithHTTPClient(client), config.WithCredentialsCacheOptions(renewEarly),
		config.WithEndpointCredentialOptions(func(o *endpointcreds.Options) { o.HTTPClient = client }),
		config.WithDefaultsMode(aws.DefaultsModeLegacy), // a profile's "auto" would contact the metadata service
	)
	if errors.Is(err, config.AssumeRoleTokenProviderNotSetError{}) {
		err = errors.New("the profile needs an MFA code; set the variables that 'aws configure export-credentials --format env' prints")
	}
	if err != nil {
		return s, fmt.Errorf("no S3 credentials: read the AWS configuration: %w", err)
	}
	for _, source := range s.config.ConfigSources {
		switch source := source.(type) {
		case config.EnvConfig:
			s.env = source
		case config.SharedConfig:
			s.profile = source
		}
	}
	return s, nil
}

// renewEarly keeps temporary credentials from expiring during a request.
func renewEarly(o *aws.CredentialsCacheOptions) { o.ExpiryWindow = time.Minute }

const ecsEndpoint = "http://169.254.170.2"

// metadataIPv6 holds the IPv6 addresses of the metadata services. Their IPv4 addresses are link-local.
var metadataIPv6 = netip.MustParsePrefix("fd00:ec2::/64")

// isLocal reports whether a host is this machine or one of its metadata services.
func isLocal(host string) bool {
	ip, _ := netip.ParseAddr(host)
	return host == "localhost" || ip.IsLoopback() || ip.IsLinkLocalUnicast() || metadataIPv6.Contains(ip)
}

// proxyFor follows the proxy variables, except for metadata services, where a proxy would respond with its own role.
func proxyFor(r *http.Request) (*url.URL, error) {
	if isLocal(r.URL.Hostname()) {
		return nil, nil
	}
	// http.ProxyFromEnvironment does not see HTTPS_PROXY in a process that has started a node; see package control.
	return httpproxy.FromEnvironment().ProxyFunc()(r.URL)
}

// authorities returns the certificates of AWS_CA_BUNDLE or ca_bundle, or nil.
func (s awsSettings) authorities() *x509.CertPool {
	return s.config.HTTPClient.(*awshttp.BuildableClient).GetTransport().TLSClientConfig.RootCAs
}

// amazonEndpoints selects among Amazon's endpoints. Dual-stack is on unless it is turned off, because it works over IPv4 and IPv6.
func (s awsSettings) amazonEndpoints() s3.EndpointResolverOptions {
	return s3.EndpointResolverOptions{
		UseDualStackEndpoint: cmp.Or(s.env.UseDualStackEndpoint, s.profile.UseDualStackEndpoint, aws.DualStackEndpointStateEnabled),
		UseFIPSEndpoint:      cmp.Or(s.env.UseFIPSEndpoint, s.profile.UseFIPSEndpoint),
	}
}

// endpoint returns the configured address of S3, or Amazon's.
func (s awsSettings) endpoint() string {
	// These two only look up a variable or a map, and never fail.
	inEnv, _, _ := s.env.GetServiceBaseEndpoint(context.Background(), "S3")
	inProfile, _, _ := s.profile.GetServiceBaseEndpoint(context.Background(), "S3")
	if aws.ToBool(cmp.Or(s.env.IgnoreConfiguredEndpoints, s.profile.IgnoreConfiguredEndpoints)) {
		return amazonEndpoint
	}
	return cmp.Or(inEnv, s.env.BaseEndpoint, inProfile, s.profile.BaseEndpoint, amazonEndpoint)
}

// credentials returns the first source in the order of the AWS CLI, but does not fall back to a metadata service.
// digest is that of the files before s was loaded.
func (s awsSettings) credentials(options S3Options, digest string) (aws.CredentialsProvider, error) {
	if options.UseRole {
		provider, err := s.role()
		return aws.NewCredentialsCache(provider, renewEarly), err
	}
	if s.hasCredentials() {
		return &renewingCredentials{options: options, digest: digest, current: s.config.Credentials}, nil
	}
	return nil, errors.New("no S3 credentials: set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, configure a profile in ~/.aws, " +
		"or give --s3-use-role for the role of this instance or container")
}

// hasCredentials reports whether the SDK has found a source other than its fallback to a metadata service.
func (s awsSettings) hasCredentials() bool {
	chain, ok := s.config.Credentials.(aws.CredentialProviderSource)
	if !ok {
		return false
	}
	// The first source is a profile if that names a metadata service as its credential_source.
	first := cmp.Or(chain.ProviderSources()...)
	return first != aws.CredentialSourceIMDS && first != aws.CredentialSourceHTTP
}

// role returns the role of the pod, container or instance even if there is an access key, which the SDK's chain would prefer.
func (s awsSettings) role() (aws.CredentialsProvider, error) {
	switch {
	case s.env.WebIdentityTokenFilePath != "":
		return stscreds.NewWebIdentityRoleProvider(sts.NewFromConfig(s.config), s.env.RoleARN,
			stscreds.IdentityTokenFile(s.env.WebIdentityTokenFilePath),
			func(o *stscreds.WebIdentityRoleOptions) { o.RoleSessionName = s.env.RoleSessionName }), nil
	case s.env.ContainerCredentialsRelativePath != "":
		return s.containerRole(ecsEndpoint + s.env.ContainerCredentialsRelativePath)
	case s.env.ContainerCredentialsEndpoint != "":
		return s.containerRole(s.env.ContainerCredentialsEndpoint)
	}
	return ec2rolecreds.New(func(o *ec2rolecreds.Options) { o.Client = imds.NewFromConfig(s.config) }), nil
}

// containerRole interprets the variables of ECS and EKS, which the SDK does only within its chain.
func (s awsSettings) containerRole(endpoint string) (aws.CredentialsProvider, error) {
	if u, err := url.Parse(endpoint); err != nil || u.Scheme != "https" && !isLocal(u.Hostname()) {
		return nil, errors.New("no S3 credentials: AWS_CONTAINER_CREDENTIALS_FULL_URI must use HTTPS, or a loopback or link-local address")
	}
	return endpointcreds.New(endpoint, func(o *endpointcreds.Options) {
		o.HTTPClient, o.AuthorizationToken = s.config.HTTPClient, s.env.ContainerAuthorizationToken
		if file := os.Getenv("AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE"); file != "" {
			o.AuthorizationTokenProvider = endpointcreds.TokenProviderFunc(func() (string, error) {
				token, err := os.ReadFile(file)
				return strings.TrimSpace(string(token)), err
			})
		}
	}), nil
}
