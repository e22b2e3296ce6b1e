package integration

import (
	"net/http"
	"net/http/cookiejar"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
)

func TestOnlyItsOwnerCanUseTheServerInCron(t *testing.T) {
	parallel(t)
	s := newCronSite(t)
	startServer(t, s.dir, "--shards", "1").stop() // the directory's mode is off, as in one from an earlier release
	start := func() *programWorker {
		return s.startCron(s.cronCommand("--data", s.dir, "--listen", s.addr, s.save("crontab", "@daily echo private\n")))
	}
	cron := start()
	expect := func(home, want string, args ...string) {
		t.Helper()
		cmd := exec.Command(binary(t), args...)
		cmd.Env = []string{"HOME=" + home, "CARILLON_ADDR=" + strings.Replace(s.addr, "127.0.0.1", "localhost", 1)}
		if out, _ := cmd.CombinedOutput(); !strings.Contains(string(out), want) {
			t.Errorf("%v does not print %q:\n%s", args, want, out)
		}
	}
	expect(s.out, "local:echo-", "jobs", "list")
	expect(t.TempDir(), "unauthenticated", "jobs", "list")
	files, _ := filepath.Glob(filepath.Join(s.out, ".local/state/carillon/*"))
	if len(files) != 1 {
		t.Fatalf("the files with tokens are %v", files)
	}
	if info, err := os.Stat(files[0]); err != nil || info.Mode().Perm() != 0o600 {
		t.Errorf("the token's file is %v (%v)", info, err)
	}

	// visit opens the pages in a new browser, and returns the status and the path of the last.
	visit := func(pages ...string) (status int, path string) {
		t.Helper()
		browser := &http.Client{Timeout: hangTimeout}
		browser.Jar, _ = cookiejar.New(nil)
		for _, page := range pages {
			res, err := browser.Get(page)
			requireOK(t, err)
			requireOK(t, res.Body.Close())
			status, path = res.StatusCode, res.Request.URL.Path
		}
		return status, path
	}
	link, jobs := signInLink.FindString(cron.log.String()), s.url("/console/jobs")
	if status, path := visit(link, jobs); status != http.StatusOK || path != "/console/jobs" {
		t.Errorf("after the sign-in link: %d at %s", status, path)
	}
	if _, path := visit(jobs); path != "/console/sign-in" {
		t.Errorf("a stranger reaches %s", path)
	}
	other := strings.TrimSpace(s.cli("tokens", "create", "other", "--role", "admin", "--token-file", files[0], "-o", "json"))
	_, secret, _ := strings.Cut(other, `"crl_`)
	secret, _, _ = strings.Cut(secret, `"`)
	expect(t.TempDir(), "local:echo-", "jobs", "list", "--token", "crl_"+secret)
	if status, _ := visit(s.url("/console/sign-in?owner=crl_" + secret)); status != http.StatusUnauthorized {
		t.Errorf("a link with another token: %d", status)
	}

	cron.stopsCleanly()
	if _, err := os.Stat(files[0]); err == nil {
		t.Error("the token's file outlives the server")
	}
	cron = start()
	if status, _ := visit(link); status != http.StatusUnauthorized {
		t.Errorf("the link of an earlier start: %d", status)
	}
	expect(s.out, "local:echo-", "jobs", "list")
	cron.stopsCleanly()
}
