package cli

import (
	"context"
	"fmt"
	"strings"
	"sync"
	"testing"

	"google.golang.org/protobuf/encoding/protojson"

	"github.com/carillon-scheduler/carillon/cli/internal/exit"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

func TestSplitShowsItsPlanThenSplitsOnce(t *testing.T) {
	s := startReal(t)
	for i := range 20 {
		s.must("jobs", "create", "--id", fmt.Sprint("job-", i), "--in", "1h")
	}
	s.must("cluster", "verify")
	const children = `new shards +5 \(slots 1024-1535\), 6 \(slots 1536-2047\)\nmap version +2\n`
	s.wantLine("cluster split 2 --dry-run", exit.OK, `split +planned\n`+children+`disk space +(a little|about [1-9])`)
	s.wantLine("cluster status --shards", exit.OK, `(?s)map version +1\n.*\n2 [^\n]* 1024-2047`)
	if records := s.must("audit", "list"); strings.Contains(records, "SplitShard") {
		t.Errorf("the dry run was audited:\n%s", records)
	}

	s.wantLine("cluster split 2", exit.OK, `split +done\n`+children+`verified +on 1 of 1 replicas\nshard 2: copying`)
	s.wantLine("audit list", exit.OK, `SplitShard.*shard/2`)
	s.wantLine("cluster status --shards", exit.OK, `(?s)jobs +20\n.*map version +2\n.*\n1 [^\n]*\n3 .*\n6 [^\n]* 1536-2047`)
	s.wantLine("cluster split 2 --cancel", exit.Precondition, "can no longer be cancelled")
	again := &carillonv1.SplitShardResponse{}
	if err := protojson.Unmarshal([]byte(s.must("cluster", "split", "2", "-o", "json")), again); err != nil ||
		again.Split.GetPhase() != carillonv1.SplitPhase_SPLIT_PHASE_DONE || again.Split.MapVersion != 2 {
		t.Errorf("the repeated command printed %v: %v", again, err)
	}

	s.must("cluster", "verify")
	metrics, _ := s.restCall("GET", "/metrics", "")
	for text, want := range map[string]bool{
		"carillon_shards 5\n": true, "carillon_shard_map_version 2\n": true, "carillon_jobs 20\n": true,
		"carillon_jobs_accepted_total 20\n": true, `{shard="6"}`: true, `{shard="2"}`: false,
	} {
		if strings.Contains(metrics, text) != want {
			t.Errorf("the metrics contain %q: %t, want %t", text, !want, want)
		}
	}
}

func TestSplitNeedsConsentToLoosenKeyLimits(t *testing.T) {
	s := startReal(t)
	s.must("queues", "create", "mail", "--key-concurrency", "1")
	s.wantLine("cluster split 1 --dry-run", exit.OK, `loosens key limits of +mail\n.*needs --loosen-key-limits`)
	s.wantLine("cluster split 1", exit.Precondition, `mail.*--loosen-key-limits`)
	s.wantLine("cluster split 1 --loosen-key-limits", exit.OK, `(?s)split +done\nnew shards +5 .*loosens key limits of +mail`)
}

func TestSplitRejectsBadArguments(t *testing.T) {
	s := startReal(t)
	for _, id := range []string{"0", "one", "4294967296"} {
		s.wantLine("cluster split "+id, exit.Usage, "give an id")
	}
	s.wantLine("cluster split 4294967295", exit.NotFound, "no shard 4294967295")
	s.wantLine("cluster split 1 --cancel --dry-run", exit.Usage, "cannot be combined")
	s.wantLine("cluster split 1 --cancel", exit.Precondition, "shard 1 is not being split")
	for _, path := range []string{"/v1/cluster/split", "/v1/cluster/split/cancel"} {
		if response, ok := s.restCall("POST", path, "{}"); ok || !strings.Contains(response, "shard is required") {
			t.Errorf("%s without a shard: %s", path, response)
		}
	}
}

// progressHook is an output that calls a function when a split reports that it waits for a backup.
type progressHook struct {
	strings.Builder
	onWaiting func()
}

func (h *progressHook) Write(p []byte) (int, error) {
	if strings.Contains(string(p), "waiting for a backup") {
		h.onWaiting()
	}
	return h.Builder.Write(p)
}

func TestASplitOutlivesItsCommandUntilItIsCancelled(t *testing.T) {
	s := startReal(t)
	follow := func(ctx context.Context, wantCode int, want string, onWaiting func()) {
		t.Helper()
		if response, ok := s.restCall("POST", "/v1/backup/shard/export", `{"shard": 1}`); !ok { // begins a backup, which delays the seal
			t.Fatal(response)
		}
		out := &progressHook{onWaiting: sync.OnceFunc(onWaiting)}
		code := Run(ctx, []string{"carillon", "--addr", s.Addr, "cluster", "split", "1"}, strings.NewReader(""), out, out)
		if code != wantCode || !strings.Contains(out.String(), want) {
			t.Fatalf("exit %d, want %d and %q:\n%s", code, wantCode, want, out)
		}
	}
	ctx, interrupt := context.WithCancel(t.Context())
	defer interrupt()
	follow(ctx, exit.Interrupted, "the split continues on the server", interrupt)
	s.wantLine("cluster status", exit.OK, `split +shard 1: (copying|verifying)`)
	s.wantLine("cluster split 2", exit.Precondition, "shard 2 cannot be split.*one runs at a time")
	if page, _ := s.restCall("GET", "/console/cluster", ""); !strings.Contains(page, "Shard 1 is being split") || !strings.Contains(page, "1024–2047") {
		t.Errorf("the console shows no split or no slots:\n%s", page)
	}

	cancel := func() { s.wantLine("cluster split 1 --cancel", exit.OK, `split +cancelled`) }
	follow(t.Context(), exit.Failed, "shard 1 was not split, and serves as before", cancel)
	cancel()
	s.wantLine("cluster status", exit.OK, `map version +1\n`)
}
