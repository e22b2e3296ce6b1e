package etcdplane

import (
	"bytes"
	"io"
	"io/fs"
	"log/slog"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"

	"go.etcd.io/etcd/server/v3/etcdserver/api/membership"
	"go.uber.org/zap"
)

func TestEtcdStillHasEveryMessageThatIsRecognizedByItsText(t *testing.T) {
	missing := []string{`"` + memberBehindPanic}
	for message := range expectedWarnings {
		missing = append(missing, strconv.Quote(message))
	}
	dirs, err := exec.Command("go", "list", "-m", "-f", "{{.Dir}}", "go.etcd.io/etcd/server/v3", "go.etcd.io/raft/v3").Output()
	must(t, err)
	for dir := range strings.Lines(string(dirs)) {
		must(t, filepath.WalkDir(strings.TrimSpace(dir), func(path string, _ fs.DirEntry, err error) error {
			if err != nil || !strings.HasSuffix(path, ".go") || strings.HasSuffix(path, "_test.go") {
				return err
			}
			source, err := os.ReadFile(path)
			missing = slices.DeleteFunc(missing, func(literal string) bool { return bytes.Contains(source, []byte(literal)) })
			return err
		}))
	}
	for _, literal := range missing {
		t.Errorf("etcd no longer logs %s", literal)
	}
}

func TestARepeatedPromotionIsNotLoggedAsAnError(t *testing.T) {
	for cause, isLogged := range map[error]bool{membership.ErrMemberNotLearner: false, membership.ErrIDRemoved: true} {
		var log bytes.Buffer
		newZapLogger(slog.New(slog.NewTextHandler(&log, nil))).Error("Validation on configuration change failed", zap.Error(cause))
		if (log.Len() > 0) != isLogged {
			t.Errorf("for %v, the log has %q", cause, &log)
		}
	}
}

// The founder has not decided the cluster's version, and the other joiner has not started its member.
func TestJoiningAClusterThatIsStillFormingLogsNoFailures(t *testing.T) {
	founder := newNode(t, "n1", "aaaaaaaaaaaaaaaa")
	slow := newNode(t, "n2", "bbbbbbbbbbbbbbbb")
	joiner := newNode(t, "n3", "cccccccccccccccc")
	var err error
	founder.server, err = StartServer(t.Context(), founder.config(""))
	must(t, err)
	mux := http.NewServeMux()
	mux.Handle("/", founder.server.PeerHandler())
	mux.HandleFunc("/version", func(w http.ResponseWriter, _ *http.Request) {
		io.WriteString(w, `{"etcdserver":"3.7.0","etcdcluster":"not_decided"}`)
	})
	founder.serve(mux)
	slow.serve(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		http.Error(w, "no etcd member here yet", http.StatusServiceUnavailable)
	}))
	slow.admitted(founder)

	path := filepath.Join(t.TempDir(), "log")
	file, err := os.Create(path)
	must(t, err)
	defer file.Close()
	cfg := joiner.config(joiner.admitted(founder).InitialCluster)
	cfg.Logger = slog.New(slog.NewTextHandler(file, &slog.HandlerOptions{Level: slog.LevelDebug}))
	if joiner.server, err = OpenServer(t.Context(), cfg); err == nil {
		t.Fatal("the caller gets no error to retry")
	}
	log, err := os.ReadFile(path)
	must(t, err)
	for _, line := range regexp.MustCompile(`level=(WARN|ERROR) .*failed.*`).FindAll(log, -1) {
		t.Errorf("logged %s", line)
	}
	if !bytes.Contains(log, []byte(`level=DEBUG msg="bootstrap failed"`)) {
		t.Errorf("the debug log lacks the failure:\n%s", log)
	}
}
