package guard

import (
	"testing"

	"github.com/carillon-scheduler/carillon/internal/api/access"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

func FuzzSealedPageToken(f *testing.F) {
	c := &Caller{
		guard:     &Guard{authenticator: fixedKey{}},
		Effective: &access.Principal{Grants: []access.Grant{{Role: access.Viewer, Tenants: []string{"acme"}, Queues: []string{"*"}}}},
	}
	f.Add("abc")
	f.Add("~AAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAA")
	f.Fuzz(func(t *testing.T, text string) {
		if err := c.openPageToken(&carillonv1.ListJobsRequest{PageToken: text}); err == nil && text != "" {
			t.Errorf("%q was accepted", text)
		}
		res := &carillonv1.ListJobsResponse{NextPageToken: text}
		if err := c.sealPageToken(res); err != nil {
			t.Fatal(err)
		}
		req := &carillonv1.ListJobsRequest{PageToken: res.NextPageToken}
		if err := c.openPageToken(req); err != nil || req.PageToken != text {
			t.Errorf("%q came back as %q: %v", text, req.PageToken, err)
		}
	})
}

// fixedKey is an authenticator with a signing key.
type fixedKey struct{ Unguarded }

func (fixedKey) SigningKey() []byte { return []byte("the signing key of this test") }

func TestEnforceAcceptsOnlyLeasesThatWereSignedWithAKey(t *testing.T) {
	for authenticator, want := range map[access.Authenticator]bool{fixedKey{}: true, Unguarded{}: false} {
		c := CallerOf(t.Context())
		c.guard.authenticator, c.Mode = authenticator, access.Enforce
		token := c.SignLease(LeaseToken{Shard: 1, Fencing: 7}, "execution")
		if got := c.AcceptsLease(token, "execution"); got != want {
			t.Errorf("with the key %q, the token is accepted: %t", authenticator.SigningKey(), got)
		}
	}
}
