package archive

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"strings"
	"sync/atomic"
	"testing"
)

// isolateCredentials hides the machine's AWS settings, and points the lookup of a role at a local server, so that no test can reach a
// real metadata service. It returns the number of requests to that server.
func isolateCredentials(t *testing.T) (roleRequests *atomic.Int32) {
	for _, variable := range os.Environ() {
		if name, _, _ := strings.Cut(variable, "="); strings.HasPrefix(name, "AWS_") {
			t.Setenv(name, "")
		}
	}
	roleRequests = &atomic.Int32{}
	role := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		roleRequests.Add(1)
		fmt.Fprint(w, `{"AccessKeyId": "role", "SecretAccessKey": "secret", "Expiration": "2999-01-01T00:00:00Z"}`)
	}))
	t.Cleanup(role.Close)
	t.Setenv("AWS_CONTAINER_CREDENTIALS_FULL_URI", role.URL)
	t.Setenv("AWS_CONFIG_FILE", saveFile(t, ""))
	t.Setenv("AWS_SHARED_CREDENTIALS_FILE", saveFile(t, ""))
	return roleRequests
}

func TestARoleIsOnlyLookedUpOnRequest(t *testing.T) {
	roleRequests := isolateCredentials(t)
	accessKey := func(options S3Options) string {
		found, err := findCredentials(options, &http.Client{Transport: &http.Transport{DisableKeepAlives: true}})
		if err != nil {
			return err.Error()
		}
		value, err := found.GetWithContext(nil)
		must(t, err)
		return value.AccessKeyID
	}
	want := func(options S3Options, prefix string, requests int32) {
		t.Helper()
		if got := accessKey(options); !strings.HasPrefix(got, prefix) || roleRequests.Load() != requests {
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
}

func TestBadLocationsAreRefused(t *testing.T) {
	isolateCredentials(t)
	for _, c := range []struct{ location, endpoint, want string }{
		{"https://127.0.0.1/bucket", "", "--s3-endpoint"},
		{"s3:/bucket/prefix", "", "neither a directory nor"},
		{"s3://", "", "not a bucket name"},
		{"s3://127.0.0.1:9000/bucket", "", "not a bucket name"},
		{"s3://bucket", "http://127.0.0.1:9000/bucket", "without a bucket"},
		{"s3://bucket", "http://user:hunter2@127.0.0.1:9000", "without a bucket, path or credentials"},
	} {
		_, err := ParseLocation(c.location, S3Options{Endpoint: c.endpoint})
		if err == nil || !strings.Contains(err.Error(), c.want) || strings.Contains(err.Error(), "hunter2") {
			t.Errorf("%+v: %v", c, err)
		}
	}
}
