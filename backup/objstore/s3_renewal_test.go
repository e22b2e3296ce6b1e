package objstore

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"strings"
	"testing"
	"time"
)

// bucketOfKeys returns a function that makes a request to a local server, and returns the access key that signed it.
func bucketOfKeys(t *testing.T, options S3Options) (accessKey func() string) {
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("Last-Modified", time.Now().UTC().Format(http.TimeFormat))
		key, _ := signer(r)
		fmt.Fprint(w, key)
	}))
	t.Cleanup(server.Close)
	options.Endpoint, options.Region = server.URL, "us-west-2"
	location, err := ParseLocation("s3://backups", options)
	must(t, err)
	return func() string {
		key, err := ReadFile(t.Context(), location, "key", 100)
		must(t, err)
		return string(key)
	}
}

func TestRenewedCredentialsAreRead(t *testing.T) {
	keys := func(id string) string { return "[default]\naws_access_key_id=" + id + "\naws_secret_access_key=s\n" }
	for _, variable := range []string{"AWS_SHARED_CREDENTIALS_FILE", "AWS_CONFIG_FILE"} {
		roleRequests, warnings := isolateCredentials(t), 0
		t.Setenv(variable, saveFile(t, keys("old")))
		accessKey := bucketOfKeys(t, S3Options{Warn: func(string, ...any) { warnings++ }})
		for _, step := range []struct {
			content, want          string
			warnings, roleRequests int
		}{
			{keys("old"), "old", 0, 0},
			{keys("new"), "new", 0, 0},
			{"", "new", 1, 0},
			{"[default]\naws_access_key_id=half", "new", 2, 0},
			{strings.ReplaceAll(keys("crlf"), "\n", "\r\n"), "crlf", 2, 0},
			{keys("source") + "source_profile=default\nrole_arn=arn:aws:iam::123456789012:role/backup\n", "AssumeRole", 2, 1},
		} {
			must(t, os.WriteFile(os.Getenv(variable), []byte(step.content), 0o600))
			for range 2 {
				if got := accessKey(); got != step.want || warnings != step.warnings || int(roleRequests.Load()) != step.roleRequests {
					t.Errorf("%s, %+v: the key is %q after %d warnings and %d requests for a role", variable, step, got, warnings, roleRequests.Load())
				}
			}
		}
	}
}
