package integration

import (
	"crypto/rand"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/carillon-scheduler/carillon/internal/api/staleness"
	"github.com/carillon-scheduler/carillon/internal/testutil/testtier"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// withToken sends a bearer token with every request that has no Authorization header.
type withToken struct {
	http.RoundTripper
	token string
}

func (w withToken) RoundTrip(req *http.Request) (*http.Response, error) {
	if req.Header.Get("Authorization") == "" {
		req = req.Clone(req.Context())
		req.Header.Set("Authorization", "Bearer "+w.token)
	}
	return w.RoundTripper.RoundTrip(req)
}

// sendAs makes one request such as "GET /v1/jobs" with a token. The status is 0 if the node does not respond.
func (s *server) sendAs(token, request, body string) (status int, response string, header http.Header) {
	verb, path, _ := strings.Cut(request, " ")
	req, err := http.NewRequestWithContext(s.t.Context(), verb, s.url(path), strings.NewReader(body))
	if err != nil {
		s.t.Fatal(err)
	}
	req.Header.Set("Content-Type", "application/json")
	req.Header.Set("Authorization", "Bearer "+token)
	res, err := s.http.Do(req)
	if err != nil {
		return 0, err.Error(), nil
	}
	defer res.Body.Close()
	text, _ := io.ReadAll(res.Body) // a truncated body fails the caller's check
	return res.StatusCode, string(text), res.Header
}

func (s *server) awaitResponse(token, request string, want int) {
	s.t.Helper()
	var status int
	var body string
	if !poll(func() bool {
		status, body, _ = s.sendAs(token, request, "")
		return status == want
	}) {
		s.t.Fatalf("timed out waiting until %s responds with %d: %d %s", request, want, status, body)
	}
}

func TestStandbysRestartWithoutTheHomeAndReturnToIt(t *testing.T) {
	testtier.Slow(t)
	admin, adminFile := rand.Text(), filepath.Join(t.TempDir(), "admin")
	requireOK(t, os.WriteFile(adminFile, []byte(admin), 0o600))
	r := newTwoRegions(t, 2, "--shards", "2", "--admin-token-file", adminFile, "--max-access-staleness", "0")
	for _, s := range r.nodes {
		s.http.Transport = withToken{s.http.Transport, admin}
	}
	r.start()
	var reader struct{ Secret string }
	status, body, _ := r.eu[0].sendAs(admin, "POST /v1/tokens", `{"name":"reader","grants":[{"role":"ROLE_VIEWER","tenants":["*"],"queues":["*"]}]}`)
	if status != http.StatusOK || json.Unmarshal([]byte(body), &reader) != nil {
		t.Fatalf("create a token: %d %s", status, body)
	}
	const jobs = 8 // enough to be in both shards, of which each standby node has one
	r.eu[0].createLater("job-", jobs)
	r.us[0].awaitStandbys(time.Now().Add(time.Second)) // by when the token has been copied too
	for _, s := range r.us {
		if code := s.stop(); code != 0 {
			t.Fatalf("exit code %d", code)
		}
	}
	outdated := r.us[1].snapshotDir()

	r.cutLink()
	cut := time.Now()
	for _, s := range r.us {
		s.launch()
	}
	for _, s := range r.us {
		s.awaitResponse(reader.Secret, "GET /v1/jobs?stale=true", http.StatusOK)
		s.readsItsRegionsStandbys(reader.Secret, jobs, cut)
		s.servesOnlyWhatNeedsNoHome(admin, reader.Secret)
	}

	r.healLink()
	r.awaitAll(r.us)
	r.us[1].createLater("forwarded-", jobs)
	r.us[0].hasJobs("forwarded-", jobs)
	r.eu[0].awaitStandbys(time.Now())
	if status, body, _ := r.eu[0].sendAs(admin, "DELETE /v1/tokens/reader", ""); status != http.StatusOK {
		t.Fatalf("revoke the token: %d %s", status, body)
	}
	r.us[0].awaitResponse(reader.Secret, "GET /v1/auth/whoami", http.StatusUnauthorized)

	// No node that could refuse an outdated directory is reachable at its start. It must not make the home doubt its own.
	r.cutLink()
	r.us[0].kill()
	r.us[1].kill()
	copyTree(t, outdated, r.us[1].dir)
	r.us[1].launch()
	r.us[1].awaitResponse(admin, "GET /v1/cluster/regions", http.StatusOK)
	r.healLink()
	r.us[1].endsRefused("older than the cluster")
	r.awaitAll(r.eu)
}

func (s *server) readsItsRegionsStandbys(token string, jobs int, cut time.Time) {
	s.t.Helper()
	for i := range jobs {
		atLeast := time.Since(cut)
		status, body, header := s.sendAs(token, fmt.Sprintf("GET /v1/jobs/job-%d?maxStaleness=3600s", i), "")
		if ms, _ := strconv.ParseInt(header.Get(staleness.Header), 10, 64); status != http.StatusOK || ms < atLeast.Milliseconds() {
			s.t.Errorf("%v after the cut, job %d is %d ms old: %d %s", atLeast, i, ms, status, body)
		}
	}
}

func (s *server) servesOnlyWhatNeedsNoHome(admin, reader string) {
	s.t.Helper()
	for _, c := range []struct {
		token, request string
		status         int
		text           string
	}{
		{"unknown", "GET /v1/jobs/job-0?stale=true", http.StatusUnauthorized, ""},
		{reader, "GET /v1/auth/whoami", http.StatusOK, "token:reader"},
		{reader, "GET /v1/jobs/job-0?maxStaleness=0.1s", http.StatusServiceUnavailable, "max_staleness"},
		{reader, "GET /v1/jobs/job-0", http.StatusServiceUnavailable, "cannot reach a majority"},
		{admin, "DELETE /v1/jobs/job-0", http.StatusServiceUnavailable, ""},
	} {
		if status, body, _ := s.sendAs(c.token, c.request, ""); status != c.status || !strings.Contains(body, c.text) {
			s.t.Errorf("%s: %d %s, want %d with %q", c.request, status, body, c.status, c.text)
		}
	}
	await(s.t, "both standbys have reported", func() bool { return s.regions().GetShardsWithStandby() == 2 })
	cluster := call(s.t, s.cluster().GetCluster, &carillonv1.GetClusterRequest{})
	if regions := cluster.GetRegions(); regions.GetHome() != "eu" || regions.GetCopyTime() == nil || len(cluster.GetNodes()) != 5 {
		s.t.Errorf("the status is %v", cluster)
	}
}
