//go:build unix

package cli

import (
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/carillon-scheduler/carillon/cli/internal/exit"
	"github.com/carillon-scheduler/carillon/internal/launch"
)

func TestNotifyReachesACommandWhileSlackIsDown(t *testing.T) {
	s := startReal(t)
	t.Chdir(t.TempDir())
	var posted launch.Log
	hook := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if _, err := os.Stat("up"); err != nil {
			w.WriteHeader(http.StatusServiceUnavailable)
			return
		}
		_, _ = io.Copy(&posted, r.Body)
	}))
	t.Cleanup(hook.Close)
	t.Setenv("CARILLON_SLACK_URL", hook.URL)
	s.must(words("jobs create --id bad --in 0s --max-attempts 1")...)
	stopWorker := s.echoOrFail()
	s.Advance(time.Second)
	stopWorker()

	_, stop := s.follow(`notify --since 1h --state-dir state --notify-command '(echo "$CARILLON_NOTIFICATION $CARILLON_JOB_ID $CARILLON_SLACK_URL."; cat) > got'`)
	defer stop()
	for _, want := range []string{"failed bad .\nJob bad failed.\n", "Console: http://" + s.Addr + "/console/execution?id=default~bad~"} {
		awaitText(t, want, func() string {
			got, _ := os.ReadFile("got")
			return string(got)
		})
	}
	saveText(t, "up", "")
	awaitText(t, "*Job `bad` failed*", posted.String)
}

func TestNotifyChecksItsFlagsAndDestinations(t *testing.T) {
	s := startReal(t)
	t.Setenv("XDG_STATE_HOME", t.TempDir())
	for _, test := range []struct {
		flags string
		code  int
		want  string
	}{
		{"--test --notify-command cat", exit.OK, "Test notification."},
		{"--test --notify-command false", exit.Failed, "notification command: exit status 1"},
		{"", exit.Usage, "a destination is missing"},
		{"--mail-to ops@example.com", exit.Usage, "--mail-to needs --smtp-addr"},
		{"--smtp-addr mail.example:25", exit.Usage, "--smtp-addr needs --mail-to"},
		{"--smtp-addr mail.example --mail-to ops@example.com", exit.Usage, "--smtp-addr: want host:port"},
		{"--slack-url hooks.example/secret", exit.Usage, "--slack-url: want a URL"},
		{"--notify-command cat --console-url jobs.example", exit.Usage, "--console-url: want"},
		{"--notify-command cat --repeat-interval 0s", exit.Usage, "--repeat-interval must be positive"},
	} {
		if _, stderr, code := s.run("", words("notify "+test.flags)...); code != test.code || !strings.Contains(stderr, test.want) {
			t.Errorf("notify %s: exit %d\n%s", test.flags, code, stderr)
		}
	}
}

func TestEventsRelayGroupsTheSkippedRunsOfAJob(t *testing.T) {
	s := startReal(t)
	var posted launch.Log
	hook := httptest.NewServer(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) { _, _ = io.Copy(&posted, r.Body) }))
	t.Cleanup(hook.Close)
	s.must(words("jobs create --id slow --every 1m --overlap skip")...)
	s.Advance(6 * time.Minute) // no worker takes the first run
	_, stop := s.follow(fmt.Sprintf("events relay --consumer alerts --oldest --type skipped --group-skipped 1s --state-dir %s --allow-private --url %s",
		t.TempDir(), hook.URL))
	defer stop()
	awaitText(t, `"skippedCount":"4"`, posted.String)
	if n := strings.Count(posted.String(), "skipped_overlap"); n != 2 {
		t.Errorf("%d events were posted: %s", n, &posted)
	}
}
