package objstore

import (
	"errors"
	"fmt"
	"io/fs"
	"net/http"
	"net/http/httptest"
	"os"
	"path"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
)

// isolateCredentials hides the machine's AWS and proxy settings, and points both metadata services and STS at a local server, so that
// no test can reach a real one. It returns the number of requests to that server.
func isolateCredentials(t *testing.T) (requests *atomic.Int32) {
	for _, variable := range os.Environ() {
		if name, _, _ := strings.Cut(variable, "="); strings.HasPrefix(name, "AWS_") || strings.HasSuffix(strings.ToUpper(name), "_PROXY") {
			t.Setenv(name, "")
		}
	}
	requests = &atomic.Int32{}
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		requests.Add(1)
		serveCredentials(w, r)
	}))
	t.Cleanup(server.Close)
	t.Setenv("AWS_CONTAINER_CREDENTIALS_FULL_URI", server.URL+"/role")
	t.Setenv("AWS_EC2_METADATA_SERVICE_ENDPOINT", server.URL)
	t.Setenv("AWS_ENDPOINT_URL_STS", server.URL)
	t.Setenv("AWS_CONFIG_FILE", saveFile(t, ""))
	t.Setenv("AWS_SHARED_CREDENTIALS_FILE", saveFile(t, ""))
	return requests
}

// serveCredentials acts as STS, as the metadata services and as a proxy for them. The access key says how it was obtained.
func serveCredentials(w http.ResponseWriter, r *http.Request) {
	switch action := r.FormValue("Action"); {
	case action != "":
		key := action
		if r.URL.IsAbs() {
			key += " by proxy"
		}
		fmt.Fprintf(w, `<%[1]sResponse><%[1]sResult><Credentials><AccessKeyId>%s</AccessKeyId><SecretAccessKey>s</SecretAccessKey>
			<SessionToken>t</SessionToken><Expiration>2100-01-01T00:00:00Z</Expiration></Credentials></%[1]sResult></%[1]sResponse>`, action, key)
	case r.Method == http.MethodPut, strings.HasSuffix(r.URL.Path, "/"): // a session token, or the name of the instance's role
		w.Header().Set("X-Aws-Ec2-Metadata-Token-Ttl-Seconds", "300")
		fmt.Fprint(w, "instance")
	default:
		fmt.Fprintf(w, `{"Code": "Success", "AccessKeyId": %q, "SecretAccessKey": "s", "Expiration": "2100-01-01T00:00:00Z"}`, path.Base(r.URL.Path))
	}
}

// roundTripper takes the place of the network.
type roundTripper func(*http.Request) (*http.Response, error)

func (f roundTripper) RoundTrip(r *http.Request) (*http.Response, error) { return f(r) }

// bucketBehind returns a bucket whose requests to S3 go to transport.
func bucketBehind(options S3Options, transport http.RoundTripper) (*bucket, error) {
	location, err := ParseLocation("s3://backups", options)
	if err != nil {
		return nil, err
	}
	b := location.(*bucket)
	b.client.initial.Options().HTTPClient.(*http.Client).Transport = transport
	return b, nil
}

// signer returns the access key and the region with which a request is signed.
func signer(r *http.Request) (accessKey, region string) {
	_, credential, _ := strings.Cut(r.Header.Get("Authorization"), "Credential=")
	parts := strings.Split(credential, "/")
	return parts[0], parts[2]
}

// destination returns the host that a request would go to and the access key that would sign it, or an error in place of both. It
// sends nothing to S3.
func destination(t *testing.T, options S3Options) (host, accessKey string) {
	options.Region = "us-west-2"
	b, err := bucketBehind(options, roundTripper(func(r *http.Request) (*http.Response, error) {
		host = r.URL.Host
		accessKey, _ = signer(r)
		return s3Response(http.StatusNoContent, ""), nil
	}))
	if err == nil {
		err = b.Remove(t.Context(), "file")
	}
	if err != nil {
		return err.Error(), err.Error()
	}
	return host, accessKey
}

// useAccessKey is isolateCredentials with an access key in the environment.
func useAccessKey(t *testing.T) {
	isolateCredentials(t)
	t.Setenv("AWS_ACCESS_KEY_ID", "environment")
	t.Setenv("AWS_SECRET_ACCESS_KEY", "s")
}

const profileKeys = "aws_access_key_id=file\naws_secret_access_key=s\n"

func TestProfilesResolveAsInTheAWSCLI(t *testing.T) {
	isolateCredentials(t)
	const role = "role_arn=arn:aws:iam::123456789012:role/backup\n"
	for profile, want := range map[string]string{
		profileKeys: "file",
		role + "source_profile=base\n[profile base]\n" + profileKeys: "AssumeRole",
		role + "credential_source=Ec2InstanceMetadata":               "AssumeRole",
		role + "credential_source=EcsContainer":                      "AssumeRole",
		role + "web_identity_token_file=" + saveFile(t, "token"):     "AssumeRoleWithWebIdentity",
	} {
		t.Setenv("AWS_CONFIG_FILE", saveFile(t, "[profile backup]\n"+profile))
		if _, got := destination(t, S3Options{Profile: "backup"}); got != want {
			t.Errorf("%q: the access key is %q, want %q", profile, got, want)
		}
	}
}

func TestWebIdentityFollowsTheProxyVariables(t *testing.T) {
	isolateCredentials(t)
	server := os.Getenv("AWS_ENDPOINT_URL_STS")
	t.Setenv("HTTP_PROXY", server)
	// Go never proxies 127.0.0.1 or "localhost", but it compares that name case-sensitively.
	t.Setenv("AWS_ENDPOINT_URL_STS", strings.Replace(server, "127.0.0.1", "LocalHost", 1))
	t.Setenv("AWS_WEB_IDENTITY_TOKEN_FILE", saveFile(t, "token"))
	t.Setenv("AWS_ROLE_ARN", "arn:aws:iam::123456789012:role/backup")
	for _, useRole := range []bool{false, true} {
		if _, got := destination(t, S3Options{UseRole: useRole}); got != "AssumeRoleWithWebIdentity by proxy" {
			t.Errorf("UseRole %t: the access key is %q", useRole, got)
		}
	}
}

func TestAWSSettingsChooseTheEndpoint(t *testing.T) {
	for _, c := range []struct{ variable, profile, want string }{
		{"", "", "backups.s3.dualstack.us-west-2.amazonaws.com"},
		{"", "use_dualstack_endpoint=false", "backups.s3.us-west-2.amazonaws.com"},
		{"AWS_USE_DUALSTACK_ENDPOINT=false", "use_dualstack_endpoint=true", "backups.s3.us-west-2.amazonaws.com"},
		{"AWS_USE_FIPS_ENDPOINT=true", "", "backups.s3-fips.dualstack.us-west-2.amazonaws.com"},
		{"", "endpoint_url=http://127.0.0.1:1", "127.0.0.1:1"},
		{"AWS_USE_FIPS_ENDPOINT=true", "endpoint_url=storage.test", "storage.test"},
		{"AWS_IGNORE_CONFIGURED_ENDPOINT_URLS=true", "endpoint_url=storage.test", "backups.s3.dualstack.us-west-2.amazonaws.com"},
		{"", "endpoint_url=s3.amazonaws.com", "backups.s3.dualstack.us-west-2.amazonaws.com"},
		{"", "endpoint_url=s3-fips.us-west-2.amazonaws.com", "backups.s3-fips.us-west-2.amazonaws.com"},
		{"", "endpoint_url=minio.us-west-2.elb.amazonaws.com", "minio.us-west-2.elb.amazonaws.com"},
		{"", "services=own\n[services own]\ns3 =\n  endpoint_url = http://127.0.0.1:2", "127.0.0.1:2"},
		{"AWS_ENDPOINT_URL=http://127.0.0.1:3", "endpoint_url=http://127.0.0.1:1", "127.0.0.1:3"},
	} {
		isolateCredentials(t)
		t.Setenv("AWS_SHARED_CREDENTIALS_FILE", saveFile(t, "[default]\n"+profileKeys))
		t.Setenv("AWS_CONFIG_FILE", saveFile(t, "[default]\n"+c.profile))
		if name, value, ok := strings.Cut(c.variable, "="); ok {
			t.Setenv(name, value)
		}
		if got, _ := destination(t, S3Options{}); got != c.want {
			t.Errorf("%+v: the host is %s", c, got)
		}
	}
}

func TestARoleIsOnlyLookedUpOnRequest(t *testing.T) {
	roleRequests := isolateCredentials(t)
	want := func(options S3Options, prefix string, requests int32) {
		t.Helper()
		if _, got := destination(t, options); !strings.HasPrefix(got, prefix) || roleRequests.Load() != requests {
			t.Errorf("%+v: %q after %d requests for a role, want %q after %d", options, got, roleRequests.Load(), prefix, requests)
		}
	}
	want(S3Options{}, "no S3 credentials", 0)
	t.Setenv("AWS_SHARED_CREDENTIALS_FILE", saveFile(t,
		"[default]\naws_access_key_id=file\naws_secret_access_key=s\n[other]\naws_access_key_id=profile\naws_secret_access_key=s\n"))
	want(S3Options{}, "file", 0)
	t.Setenv("AWS_ACCESS_KEY_ID", "environment")
	t.Setenv("AWS_SECRET_ACCESS_KEY", "s")
	want(S3Options{}, "environment", 0)
	want(S3Options{Profile: "other"}, "profile", 0)
	want(S3Options{Profile: "missing"}, "no S3 credentials", 0)
	want(S3Options{UseRole: true}, "role", 1)
	t.Setenv("AWS_CONTAINER_CREDENTIALS_FULL_URI", "")
	want(S3Options{UseRole: true}, "instance", 4)
	t.Setenv("AWS_CONFIG_FILE", saveFile(t, "[profile empty]\ndefaults_mode=auto"))
	want(S3Options{Profile: "empty"}, "no S3 credentials", 4)
}

func TestAContainerRoleSendsItsToken(t *testing.T) {
	useAccessKey(t)
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		r.URL.Path = r.Header.Get("Authorization")
		serveCredentials(w, r)
	}))
	defer server.Close()
	t.Setenv("AWS_CONTAINER_CREDENTIALS_FULL_URI", server.URL)
	for _, c := range [][3]string{
		{"AWS_CONTAINER_AUTHORIZATION_TOKEN", "variable", "variable"},
		{"AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE", saveFile(t, "file\n"), "file"},
	} {
		t.Setenv(c[0], c[1])
		if _, got := destination(t, S3Options{UseRole: true}); got != c[2] {
			t.Errorf("%s: the access key is %q", c[0], got)
		}
	}
	// ParseLocation does not connect.
	t.Setenv("AWS_CONTAINER_CREDENTIALS_FULL_URI", "http://role.invalid/")
	if _, err := ParseLocation("s3://backups", S3Options{UseRole: true}); !strings.Contains(fmt.Sprint(err), "must use HTTPS") {
		t.Errorf("a remote address without TLS: %v", err)
	}
}

func TestTheServerIsAskedOnceForTheRegion(t *testing.T) {
	useAccessKey(t)
	withHeader := s3Response(http.StatusMovedPermanently, "")
	withHeader.Header.Set("X-Amz-Bucket-Region", "ap-east-1")
	for want, responses := range map[string][]*http.Response{
		"eu-north-1": {s3Response(http.StatusOK, `<?xml version="1.0"?><LocationConstraint>eu-north-1</LocationConstraint>`)},
		"eu-west-1":  {s3Response(http.StatusOK, "<LocationConstraint>EU</LocationConstraint>")},
		"garage":     {s3Response(http.StatusBadRequest, "<Error><Code>AuthorizationHeaderMalformed</Code><Region>garage</Region></Error>")},
		"ap-east-1":  {s3Error(http.StatusForbidden, "AccessDenied"), withHeader},
		"us-east-1":  {s3Error(http.StatusNotImplemented, "NotImplemented"), s3Response(http.StatusOK, "")},
	} {
		b, err := bucketBehind(S3Options{}, roundTripper(func(r *http.Request) (res *http.Response, _ error) {
			if r.Method != http.MethodDelete {
				res, responses = responses[0], responses[1:]
				return res, nil
			}
			if _, region := signer(r); region != want || !strings.Contains(r.URL.Host, want) {
				t.Errorf("a request for %s is signed for %s, want %s", r.URL.Host, region, want)
			}
			return s3Response(http.StatusNoContent, ""), nil
		}))
		must(t, err)
		must(t, b.Remove(t.Context(), "a"))
		must(t, b.Remove(t.Context(), "b"))
	}
}

func TestAnotherServerMayHaveARegionThatIsNoHostName(t *testing.T) {
	useAccessKey(t)
	const want = "rack_1"
	for _, configured := range []string{"", want} {
		options := S3Options{Endpoint: "127.0.0.1:1", Region: configured}
		b, err := bucketBehind(options, roundTripper(func(r *http.Request) (*http.Response, error) {
			if r.URL.Query().Has("location") {
				return s3Response(http.StatusOK, "<LocationConstraint>"+want+"</LocationConstraint>"), nil
			}
			if _, region := signer(r); region != want {
				t.Errorf("a request is signed for %s, want %s", region, want)
			}
			return s3Response(http.StatusNoContent, ""), nil
		}))
		must(t, err)
		must(t, b.Remove(t.Context(), "a"))
	}
}

func TestARefusalWithoutACodeIsReadByItsRequest(t *testing.T) {
	useAccessKey(t)
	refusing := func(region string, lookup int) *bucket {
		options := S3Options{Endpoint: "127.0.0.1:1", Region: region}
		b, err := bucketBehind(options, roundTripper(func(r *http.Request) (*http.Response, error) {
			if r.URL.Query().Has("location") {
				return s3Response(lookup, ""), nil
			}
			return s3Response(http.StatusNotFound, "<html><body>Not found</body></html>"), nil
		}))
		must(t, err)
		return b
	}
	_, listErr := refusing("us-east-1", 0).List(t.Context(), "")
	_, openErr := refusing("", http.StatusNotFound).Open(t.Context(), "a")
	removeErr := refusing("", http.StatusNotFound).Remove(t.Context(), "a")
	for name, err := range map[string]error{"List": listErr, "Open": openErr, "Remove": removeErr} {
		if !strings.Contains(fmt.Sprint(err), `has no bucket "backups"`) {
			t.Errorf("%s without a bucket: %v", name, err)
		}
	}
	if _, err := refusing("", http.StatusForbidden).Open(t.Context(), "a"); !errors.Is(err, fs.ErrNotExist) {
		t.Errorf("a missing file in a bucket whose region is hidden: %v", err)
	}
}

func TestBadLocationsAreRefused(t *testing.T) {
	isolateCredentials(t)
	for _, c := range []struct{ location, endpoint, want string }{
		{"https://127.0.0.1/bucket", "", "--s3-endpoint"},
		{"s3:/bucket/prefix", "", "neither a directory nor"},
		{"s3://", "", "not a bucket name"},
		{"s3://127.0.0.1:9000/bucket", "", "not a bucket name"},
		{"s3://127.0.0.1/bucket", "", "not a bucket name"},
		{"s3://bucket", "http://127.0.0.1:9000/bucket", "without a bucket"},
		{"s3://bucket", "http://user:hunter2@127.0.0.1:9000", "without a bucket, path or credentials"},
	} {
		_, err := ParseLocation(c.location, S3Options{Endpoint: c.endpoint})
		if err == nil || !strings.Contains(err.Error(), c.want) || strings.Contains(err.Error(), "hunter2") {
			t.Errorf("%+v: %v", c, err)
		}
	}
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func saveFile(t *testing.T, content string) string {
	t.Helper()
	path := filepath.Join(t.TempDir(), "file")
	must(t, os.WriteFile(path, []byte(content), 0o600))
	return path
}
