package integration

import (
	"io"
	"net/http"
	"net/http/cookiejar"
	"net/url"
	"regexp"
	"strings"
	"testing"
	"time"
)

// visitor uses the console as a browser without JavaScript would. The tests in console/ use a real one.
type visitor struct {
	t    *testing.T
	http *http.Client
	// formToken is the token of the last page that had a form.
	formToken string
}

var formTokenField = regexp.MustCompile(`name="form_token" value="([^"]+)"`)

func newVisitor(f *securedFleet) *visitor {
	jar, _ := cookiejar.New(nil)
	stay := func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse }
	return &visitor{t: f.t, http: &http.Client{Transport: f.https.Transport, Timeout: time.Minute, Jar: jar, CheckRedirect: stay}}
}

// send makes a GET request, or a POST request if form is not nil. headers are names and values in turn.
func (v *visitor) send(s *server, path string, form url.Values, headers ...string) (*http.Response, string) {
	v.t.Helper()
	req, err := http.NewRequestWithContext(v.t.Context(), http.MethodGet, "https://"+s.addr+path, strings.NewReader(form.Encode()))
	if err != nil {
		v.t.Fatal(err)
	}
	if form != nil {
		req.Method = http.MethodPost
		req.Header.Set("Content-Type", "application/x-www-form-urlencoded")
	}
	for i := 0; i < len(headers); i += 2 {
		req.Header.Set(headers[i], headers[i+1])
	}
	res, err := v.http.Do(req)
	if err != nil {
		v.t.Fatal(err)
	}
	defer res.Body.Close()
	body, err := io.ReadAll(res.Body)
	if err != nil {
		v.t.Fatal(err)
	}
	if token := formTokenField.FindSubmatch(body); token != nil {
		v.formToken = string(token[1])
	}
	return res, string(body)
}

func (v *visitor) expect(s *server, path string, form url.Values, status int, text string, headers ...string) *http.Response {
	v.t.Helper()
	res, body := v.send(s, path, form, headers...)
	if res.StatusCode != status || !strings.Contains(res.Header.Get("Location")+body, text) {
		v.t.Errorf("%s: got %d %s, want %d with %q:\n%s", path, res.StatusCode, res.Header.Get("Location"), status, text, body)
	}
	return res
}

func TestConsoleOnASecuredCluster(t *testing.T) {
	parallel(t)
	f := startSecuredFleet(t, "--shards", "3")
	f.addCaller("reader", `{"role":"ROLE_VIEWER","tenants":["*"],"queues":["*"]}`)
	f.addCaller("mailer", `{"role":"ROLE_WORKER","queues":["*"]}`)
	f.must("root", "POST /v1/jobs", `{"id":"report","schedule":{"cron":"0 0 1 1 *"}}`, nil)
	first, v := f.nodes[0], newVisitor(f)
	signIn := func(token string) url.Values {
		return url.Values{"token": {token}, "form_token": {v.formToken}, "next": {"//x.example"}}
	}

	// Only browsers are redirected from the root, and every redirect is relative.
	v.expect(first, "/", nil, http.StatusSeeOther, "console/", "Accept", "text/html")
	v.expect(first, "/", nil, http.StatusUnauthorized, "unauthenticated")
	v.expect(first, "/console/jobs/?queue=a", nil, http.StatusSeeOther, "../jobs?queue=a")
	v.expect(first, "/console/jobs", nil, http.StatusSeeOther, "sign-in?next=jobs")
	res := v.expect(first, "/console/sign-in", nil, http.StatusOK, "Sign in")
	if policy := res.Header.Get("Content-Security-Policy"); !strings.Contains(policy, "default-src 'none'") || strings.Contains(policy, "unsafe") {
		t.Errorf("the content security policy is %q", policy)
	}

	v.expect(first, "/console/sign-in", url.Values{"token": {f.tokens["reader"]}}, http.StatusForbidden, "not accepted")
	v.expect(first, "/console/sign-in", signIn(f.tokens["mailer"]), http.StatusForbidden, "at least the viewer role")
	v.expect(first, "/console/sign-in", signIn(strings.Repeat("x", 16<<10)), http.StatusUnauthorized, "not valid")
	v.expect(first, "/console/sign-in", signIn(strings.Repeat("x", 16<<10+1)), http.StatusBadRequest, "at most 16384")
	v.expect(first, "/console/sign-in", signIn(strings.Repeat("x", 64<<10)), http.StatusRequestEntityTooLarge, "at most 64 KiB")
	res = v.expect(first, "/console/sign-in", signIn(f.tokens["reader"]), http.StatusSeeOther, "./")
	if cookies := res.Cookies(); len(cookies) != 1 || !cookies[0].Secure || !cookies[0].HttpOnly {
		t.Errorf("the cookies are %v", cookies)
	}

	// Every node accepts the session, but the API itself does not.
	for _, s := range f.nodes {
		v.expect(s, "/console/job?id=report", nil, http.StatusOK, "token:reader")
	}
	v.expect(first, "/v1/jobs/report", nil, http.StatusUnauthorized, "unauthenticated")

	// The API refuses what the pages hide from a viewer, and forged forms fail even for the admin.
	run := url.Values{"id": {"report"}, "form_token": {v.formToken}}
	admin := "Bearer " + f.tokens["root"]
	v.expect(first, "/console/job-run", run, http.StatusForbidden, "Not allowed")
	v.expect(first, "/console/job-run", run, http.StatusForbidden, "", "Authorization", admin, "Sec-Fetch-Site", "same-site")
	v.expect(first, "/console/job-run", url.Values{"id": {"report"}, "form_token": {"guess"}}, http.StatusForbidden, "not accepted", "Authorization", admin)
	if executions := f.must("root", "GET /v1/executions?job_id=report", "", nil); strings.Contains(executions, "report") {
		t.Errorf("a refused form ran the job: %s", executions)
	}
	run.Set("padding", "")
	run.Set("padding", strings.Repeat("x", 4<<20-len(run.Encode())))
	v.expect(first, "/console/job-run", run, http.StatusSeeOther, "", "Authorization", admin)
	run.Set("padding", run.Get("padding")+"x")
	v.expect(first, "/console/job-run", run, http.StatusRequestEntityTooLarge, "at most 4 MiB", "Authorization", admin)

	// Without a quorum, the overview still says what is wrong and what to do.
	f.nodes[1].kill()
	f.nodes[2].kill()
	var body string
	if !poll(func() bool {
		_, body = v.send(first, "/console/", nil)
		return strings.Contains(body, "Some shards have no leader") && strings.Contains(body, "start the nodes that are down")
	}) {
		t.Fatalf("the overview does not report the outage:\n%s", body)
	}
}
