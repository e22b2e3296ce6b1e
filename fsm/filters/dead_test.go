package filters

import (
	"testing"

	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// Replicas must agree on these results, so changing one takes a new level.
func TestErrorPatternsHideIdsAndKeepStatusCodes(t *testing.T) {
	for text, want := range map[string]string{
		"":                      "",
		"order 1234 not found.": "order * not found.",
		"no user 6f1c2a9e-abcd-4f00-beef-0123456789ab": "no user *",
		"dial tcp 10.0.3.7:5432: i/o timeout":          "dial tcp *:*: i/o timeout",
		"mailbox <ann+x@example.org> is full":          "mailbox <*> is full",
		"took 1.5s\nat main.go:42":                     "took *\nat main.go:*",
		"HTTP 503 after 3 tries":                       "HTTP 503 after * tries",
		"GET /users/17: 404 Not Found":                 "GET /users/*: 404 Not Found",
		"exit status 1: error 123456":                  "exit status 1: error *",
		"S3: x509: bad SHA256 of cus_9xK2":             "S3: x509: bad SHA256 of *",
		"größe 7 überschritten \xff":                   "größe * überschritten \xff",
	} {
		if got := ErrorPattern(text); got != want {
			t.Errorf("the pattern of %q is %q, want %q", text, got, want)
		}
	}
	if got, want := DeadGroupID(storagev1.DeadReason_DEAD_REASON_FAILED, "order * not found"), "6a38060690b5112f"; got != want {
		t.Errorf("the group's id is %s, want %s", got, want)
	}
}
