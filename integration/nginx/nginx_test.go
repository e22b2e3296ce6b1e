//go:build nginx

// Package nginx tests the CLI and the Go client through nginx with its default settings. Run it with make test-nginx.
package nginx

import (
	"context"
	"crypto/rand"
	"crypto/tls"
	"fmt"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/carillon-scheduler/carillon/client"
	"github.com/carillon-scheduler/carillon/internal/base/certs"
	"github.com/carillon-scheduler/carillon/internal/launch"
	"github.com/carillon-scheduler/carillon/internal/testutil/testserver"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

const hangTimeout = 3 * time.Minute

func TestMain(m *testing.M) {
	defer testserver.RemoveBinaries()
	m.Run()
}

func must[T any](value T, err error) T {
	if err != nil {
		panic(err)
	}
	return value
}

// site is a node that enforces authentication, behind nginx.
type site struct {
	*testing.T
	ctx                           context.Context
	binary, dir, token, node, url string
}

// eachSite runs a test with and without TLS between the client and nginx.
func eachSite(t *testing.T, test func(*site)) {
	for _, scheme := range []string{"http", "https"} {
		t.Run(scheme, func(t *testing.T) {
			s := &site{T: t, binary: testserver.Binary(t), dir: t.TempDir(), token: rand.Text()}
			ctx, cancel := context.WithTimeout(t.Context(), hangTimeout)
			defer cancel()
			s.ctx = ctx
			s.cli("certs", "create", "--dir", s.dir, "--host", "127.0.0.1")
			s.node = testserver.Serve(t, "--shards", "2", "--admin-token-file", s.write("token", s.token)).Addr
			s.url = s.startNginx(s.node, http.StatusOK)[scheme]
			test(s)
		})
	}
}

// startNginx waits until /readyz has the given status through a new nginx, and returns its URLs by scheme.
func (s *site) startNginx(upstream string, status int) map[string]string {
	plain, secure := testserver.Addr(s), testserver.Addr(s)
	p := testserver.Start(s, exec.Command("./run-nginx", s.dir, upstream, plain, secure))
	if err := p.Await(s.ctx, hangTimeout, launch.Probe(http.DefaultClient, "http://"+plain+"/readyz", status)); err != nil {
		s.Fatal(err)
	}
	return map[string]string{"http": "http://" + plain, "https": "https://" + secure}
}

func (s *site) path(name string) string { return filepath.Join(s.dir, name) }

func (s *site) write(name, content string) string {
	if err := os.WriteFile(s.path(name), []byte(content), 0o600); err != nil {
		s.Fatal(err)
	}
	return s.path(name)
}

func (s *site) command(program string, args ...string) *exec.Cmd {
	cmd := exec.CommandContext(s.ctx, program, args...)
	cmd.Env = append(os.Environ(), "CARILLON_CONFIG="+s.path("contexts.json"), "CARILLON_ADDR="+s.url, "CARILLON_TOKEN="+s.token)
	if strings.HasPrefix(s.url, "https:") {
		cmd.Env = append(cmd.Env, "CARILLON_TLS_CA="+s.path("ca.pem"))
	}
	cmd.Stderr, cmd.SysProcAttr = s.Output(), &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	return cmd
}

func (s *site) cli(args ...string) string {
	s.Helper()
	out, err := s.command(s.binary, args...).Output()
	if err != nil {
		s.Fatalf("%v: %v\n%s", args, err, out)
	}
	return string(out)
}

func (s *site) client(address string) *client.Client {
	config := &tls.Config{RootCAs: must(certs.ParsePool(must(os.ReadFile(s.path("ca.pem")))))}
	c := must(client.New(address, client.WithToken(s.token), client.WithTLS(config)))
	s.Cleanup(func() { _ = c.Close() })
	return c
}

func TestTheCLIWorksThroughNginx(t *testing.T) {
	eachSite(t, func(s *site) {
		testserver.Start(s, s.command(s.binary, "work", "--queue", "echo", "--", "cat"))
		if out := s.cli("jobs", "create", "--queue", "echo", "--payload", "hello", "--wait"); !strings.Contains(out, "hello") {
			s.Errorf("the result: %s", out)
		}
		line := fmt.Sprintf("{\"payloadText\": %q}\n", strings.Repeat("x", 100_000))
		if out := s.cli("jobs", "import", "-o", "json", s.write("jobs.jsonl", strings.Repeat(line, 30))); !strings.Contains(out, `"created": 30`) {
			s.Errorf("an import of 3 MB: %s", out)
		}
		s.cli("backup", "create", "--to", s.path("backup"))
		s.cli("backup", "verify", "--from", s.path("backup"))
		s.cli("cluster", "verify")

		broken := s.startNginx(testserver.Addr(s), http.StatusBadGateway)
		scheme, _, _ := strings.Cut(s.url, ":")
		s.cli("jobs", "list", "--addr", broken[scheme]+","+s.url)

		_, err := s.client(strings.Replace(broken["https"], "https:", "http:", 1)).GetClock(s.ctx, &carillonv1.GetClockRequest{})
		if err == nil || !strings.Contains(err.Error(), "the server uses TLS") {
			s.Errorf("http at the TLS port: %v", err)
		}
	})
}

func TestLargeBatchesPassThroughNginx(t *testing.T) {
	eachSite(t, func(s *site) {
		const jobs = 40
		c, data := s.client(s.url), make([]byte, 250_000)
		batch := &carillonv1.BatchCreateJobsRequest{RequestId: "once"}
		for range jobs {
			batch.Items = append(batch.Items, &carillonv1.CreateJobRequest{Job: &carillonv1.JobSpec{Payload: data[:60_000]}})
		}
		split := must(c.BatchCreateJobs(s.ctx, batch))
		for i, whole := range must(s.client("http://"+s.node).BatchCreateJobs(s.ctx, batch)) {
			if !whole.Existed || whole.Receipt.ID != split[i].Receipt.ID {
				s.Fatalf("item %d gave %+v through nginx, and then %+v", i, split[i], whole)
			}
		}

		var running atomic.Int32
		together, stop := context.WithCancel(s.ctx)
		defer stop()
		config := client.WorkerConfig{Queues: []string{"default"}, Concurrency: jobs, Grace: hangTimeout}
		if err := client.NewWorker(c, config, func(context.Context, *client.Execution) ([]byte, error) {
			if running.Add(1) == jobs {
				stop()
			}
			<-together.Done()
			return data, nil
		}).Run(together); err != nil {
			s.Fatal(err)
		}
		for _, created := range split {
			if e := must(c.WaitJob(s.ctx, &carillonv1.WaitJobRequest{Id: created.Receipt.ID})); e.GetAttempt() != 1 || len(e.GetResult()) != len(data) {
				s.Errorf("attempt %d is %s: %s", e.GetAttempt(), e.GetState(), e.GetError())
			}
		}

		reading, stop := context.WithCancel(s.ctx)
		defer stop()
		consumer := client.ConsumerConfig{Name: "reader", Start: &carillonv1.EventStart{Oldest: true}}
		err := client.NewConsumer(c, consumer, func(context.Context, []*client.Event) error { stop(); return nil }).Run(reading)
		if err != nil || s.ctx.Err() != nil {
			s.Errorf("the consumer got no events: %v", err)
		}
	})
}
