package cli

import (
	"fmt"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/carillon-scheduler/carillon/cli/internal/exit"
	"github.com/carillon-scheduler/carillon/client"
)

func TestAutoSplitChangesOnlyTheGivenSettings(t *testing.T) {
	s := startReal(t)
	s.wantLine("cluster auto-split", exit.OK, `auto-split +off\nmax jobs +5000000\nmax bytes +8.*GiB\nloosen key limits +false`)
	s.must(words("cluster auto-split on --max-jobs 1000 --max-bytes 1MiB --loosen-key-limits")...)
	s.wantLine("audit list -o json", exit.OK, `(?s)UpdateAutoSplit.*"enabled=true max_jobs=1000 max_bytes=1048576 loosen_key_limits=true"`)
	for args, message := range map[string]string{"yes": "give on or off", "--max-jobs 2000": "give on or off", "off --max-bytes much": "--max-bytes"} {
		s.wantLine("cluster auto-split "+args, exit.Usage, message)
	}
	s.wantLine("cluster auto-split off --max-jobs 999", exit.Usage, `--max-jobs.* at least 1000`)
	s.wantLine("cluster auto-split off --max-bytes 1048575", exit.Usage, `--max-bytes.* at least 1048576`)
	s.wantLine("cluster status", exit.OK, `auto-split +on\n`)
	s.wantLine("cluster auto-split off", exit.OK, `auto-split +off\nmax jobs +1000\nmax bytes +1.*MiB\nloosen key limits +true`)
	s.wantLine("cluster auto-split on --loosen-key-limits=false", exit.OK, `loosen key limits +false`)
	s.wantLine("audit list -o json", exit.OK, `"enabled=true loosen_key_limits=false"`)
	s.wantLine("cluster auto-split -o json", exit.OK, `(?s)"enabled": +true.*"maxJobs": +"1000"`)
}

func TestTheDelayForNewNodesIsFromASecondToThirtyDays(t *testing.T) {
	s := startReal(t)
	s.wantLine("cluster auto-split", exit.OK, `new node delay +1h`)
	s.wantLine("cluster auto-split --new-node-delay 2h", exit.Usage, "give on or off")
	for _, delay := range []string{"0s", "999ms", "720h1ms", "soon"} {
		s.wantLine("cluster auto-split on --new-node-delay "+delay, exit.Usage, "--new-node-delay")
	}
	s.wantLine("cluster auto-split on --new-node-delay 30d -o json", exit.OK, `"newNodeDelay": +"2592000s"`)
	s.must(words("cluster auto-split on --new-node-delay 1s")...)
	s.wantLine("audit list -o json", exit.OK, `"enabled=true new_node_delay=1s"`)
	s.wantLine("cluster auto-split off", exit.OK, `new node delay +1s`)
}

// awaitStatus waits until the output of `cluster status` matches a pattern.
func (s realServer) awaitStatus(pattern string) {
	s.t.Helper()
	awaitMatch(s.t, 2*time.Minute, pattern, func() string {
		out, _, _ := s.run("", "cluster", "status")
		return out
	})
}

func TestAnAutomaticSplitWaitsVisiblyForConsentToLoosenKeyLimits(t *testing.T) {
	s := startReal(t)
	s.must("queues", "create", "mail", "--key-concurrency", "1")
	for i := range 1001 {
		if _, err := s.Client().Create(t.Context(), client.Job{ID: fmt.Sprint("{big}", i), Schedule: client.After(time.Hour)}); err != nil {
			t.Fatal(err)
		}
	}
	s.must(words("cluster auto-split on --max-jobs 1000")...)
	s.awaitStatus(`(?s)map version +1\n.*next split [^\n]*queues: mail[^\n]*auto-split on --loosen-key-limits.*split-blocked`)
	for want, path := range map[string]string{
		"An automatic split is waiting": "/console/cluster", "carillon_auto_split_waiting 1": "/metrics", `{alarm="split-blocked"} 1`: "/metrics",
	} {
		if page, _ := s.restCall("GET", path, ""); !strings.Contains(page, want) {
			t.Errorf("%s lacks %q", path, want)
		}
	}
	s.must(words("cluster auto-split on --loosen-key-limits")...)
	s.awaitStatus(`map version +2\n`)
	s.wantLine("cluster auto-split off", exit.OK, `off\nmax jobs`)
}

func TestARestoreKeepsAutomaticSplitsUnlessItSetsTheShardCount(t *testing.T) {
	s := startForBackup(t)
	s.must(words("cluster auto-split on")...)
	s.must(words("backup create --to b")...)
	for flags, want := range map[string]string{"--data same": "on", "--data fixed --shards 2": "off"} {
		code, out := runWords(t.Context(), words("backup restore --from b "+flags)...)
		if code != exit.OK || !regexp.MustCompile(`auto-split +`+want).MatchString(out) {
			t.Errorf("%s: exit %d, want automatic splits %s:\n%s", flags, code, want, out)
		}
	}
}
