package integration

import (
	"encoding/base64"
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"sync"
	"syscall"
	"testing"

	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// These tests extract the examples from the README and the manual, and run them as written. They leave out the demo, which CI
// runs, and examples that name hosts that do not exist. Package clienttest checks the Go test in docs/guides/testing.md.

const gettingStarted = "../docs/guides/getting-started.md"

// fence is a fenced code block of a Markdown page.
type fence struct{ language, text string }

// sectionText returns the text under a heading of the second or third level.
func sectionText(t *testing.T, page, section string) string {
	t.Helper()
	for _, level := range []string{"\n## ", "\n### "} {
		if _, body, found := strings.Cut(readDoc(t, page), level+section+"\n"); found {
			body, _, _ = strings.Cut(body, "\n## ")
			body, _, _ = strings.Cut(body, level)
			return body
		}
	}
	t.Fatalf("%s has no section %q", page, section)
	return ""
}

// fences returns the code blocks of a section. It fails unless there are exactly n, so that a new example cannot go untested.
func fences(t *testing.T, page, section string, n int) (all []fence) {
	t.Helper()
	for _, m := range regexp.MustCompile("(?ms)^```(\\w*)\n(.*?)^```$").FindAllStringSubmatch(sectionText(t, page, section), -1) {
		all = append(all, fence{m[1], m[2]})
	}
	if len(all) != n {
		t.Fatalf("%s has %d blocks in %q; this test expects %d: update it to run them all", page, len(all), section, n)
	}
	return all
}

// reader runs the manual's examples in a directory that resembles a checkout with a built binary.
type reader struct {
	*server
	dir string
	// ports holds pairs of an address in the manual and the address that replaces it in the test.
	ports []string
	// profile has shell commands that run before each block.
	profile string
}

func newReader(t *testing.T, s *server) *reader {
	t.Helper()
	return &reader{server: s, dir: linkBinary(t)}
}

// linkBinary returns a new directory that holds the binary under the name carillon.
func linkBinary(t *testing.T) (dir string) {
	t.Helper()
	dir = filepath.Join(t.TempDir(), "carillon")
	if err := errors.Join(os.Mkdir(dir, 0o700), os.Symlink(binary(t), filepath.Join(dir, "carillon"))); err != nil {
		t.Fatal(err)
	}
	return dir
}

// shell returns a command that runs a block in a directory, with this test's ports in place of the page's.
func (r *reader) shell(dir, block string) *exec.Cmd {
	r.t.Helper()
	for _, program := range append(regexp.MustCompile(`\b(curl|jq)\b`).FindAllString(block, -1), "bash") {
		requireProgram(r.t, program)
	}
	block = strings.NewReplacer(append(r.ports, "localhost:7070", r.addr)...).Replace(block)
	cmd := exec.Command("bash", "-e", "-c", r.profile+block)
	cmd.Dir = dir
	cmd.Env = append(os.Environ(), "CARILLON_LISTEN="+r.addr, "CARILLON_ADDR="+r.addr, "CARILLON_TENANT=default", "XDG_STATE_HOME="+filepath.Join(r.dir, "state"),
		"CARILLON_CONFIG="+filepath.Join(r.dir, "contexts.json"), "PATH="+r.dir+":"+os.Getenv("PATH"))
	return cmd
}

// types runs a block to completion and returns its output, which must not contain an API error.
func (r *reader) types(block string) string {
	r.t.Helper()
	out, err := r.shell(r.dir, block).CombinedOutput()
	if err != nil || strings.Contains(string(out), `"code":`) {
		r.t.Fatalf("%s\nends with %v:\n%s", block, err, out)
	}
	return string(out)
}

// outputs runs a block to completion and checks that its output contains all of the texts.
func (r *reader) outputs(block string, texts ...string) {
	r.t.Helper()
	out := r.types(block)
	for _, text := range texts {
		if !strings.Contains(out, text) {
			r.t.Errorf("%s\ndoes not print %q:\n%s", block, text, out)
		}
	}
}

// serves runs a block that starts a server, and waits until the server is ready.
func (r *reader) serves(block string) *programWorker {
	r.t.Helper()
	node := r.leaves(r.dir, block)
	if err := r.waitReady(); err != nil {
		r.t.Fatalf("%v\n%s", err, node.log)
	}
	return node
}

// leaves starts a block in its own process group, as in a separate terminal, and leaves it running until ctrlC.
func (r *reader) leaves(dir, block string) *programWorker {
	r.t.Helper()
	cmd := r.shell(dir, block)
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	w := r.startProcess(cmd)
	r.t.Cleanup(func() { _ = syscall.Kill(-cmd.Process.Pid, syscall.SIGKILL) }) // The group may have exited already.
	return w
}

// ctrlC interrupts the process group and checks that it exits successfully.
func (w *programWorker) ctrlC() {
	w.t.Helper()
	if err := syscall.Kill(-w.Cmd.Process.Pid, syscall.SIGINT); err != nil {
		w.t.Error(err)
	}
	code := w.ends()
	failed := code != 0
	if strings.Contains(w.Cmd.String(), "go run") { // It always exits with 1, and prints the program's status if that failed.
		failed = strings.Contains(w.log.String(), "exit status")
	}
	if failed {
		w.t.Errorf("after Ctrl-C it ends with %d", code)
	}
}

// prints waits until the process has printed all of the texts.
func (w *programWorker) prints(texts ...string) {
	w.t.Helper()
	for _, text := range texts {
		await(w.t, "it prints "+text, func() bool { return strings.Contains(w.log.String(), text) })
	}
}

// module creates the tutorial's Go module and points it at this checkout. It copies go.sum, so that the network is needed only
// for modules that are not in the local cache.
func (r *reader) module(block string) (dir string) {
	r.t.Helper()
	r.types(block)
	dir = filepath.Join(filepath.Dir(r.dir), "mail")
	if mod := readDoc(r.t, filepath.Join(dir, "go.mod")); !strings.Contains(mod, "=> "+r.dir+"\n") {
		r.t.Fatalf("the module uses another checkout:\n%s", mod)
	}
	root, err := filepath.Abs("..")
	if err != nil {
		r.t.Fatal(err)
	}
	r.types("cd ../mail && go mod edit -replace 'github.com/carillon-scheduler/carillon=" + root + "' && cp '" + root + "/go.sum' .")
	return dir
}

// compiling keeps two examples from compiling the same packages at once.
var compiling sync.Mutex

// compile fills the build cache for the module in dir, so that the time it takes does not count against the wait for a go run.
func (r *reader) compile(dir string) {
	r.t.Helper()
	compiling.Lock()
	defer compiling.Unlock()
	r.types("cd '" + dir + "' && go mod tidy && go list -export .")
}

func (r *reader) writes(name, text string) {
	r.t.Helper()
	if err := os.WriteFile(name, []byte(text), 0o700); err != nil {
		r.t.Fatal(err)
	}
}

// alike normalizes what differs between runs: times, the worker's name and column widths.
func alike(output string) string {
	for _, c := range [][2]string{
		{`\d{4}-\d\d-\d\dT[\d:.]+(Z|[+-]\d\d:\d\d)`, "INSTANT"}, {`\d\d:\d\d:\d\d(\.\d+)?Z`, "CLOCK"}, {`\b(\d+m)?[\d.]+m?s\b`, "SPAN"},
		{`~\d{13}`, "~MILLIS"}, {`(CLOCK +succeeded +)\S+-\d+`, "${1}WORKER"}, {` +`, " "},
	} {
		output = regexp.MustCompile(c[0]).ReplaceAllString(output, c[1])
	}
	return strings.TrimSpace(output)
}

func TestReadmeQuickStart(t *testing.T) {
	parallel(t)
	r := newReader(t, &server{t: t, addr: freeAddr(t), http: newHTTPClient()})
	node := r.serves("./carillon serve") // python/tests/test_readme.py runs the examples that need Python.
	worker := r.leaves(r.dir, fences(t, "../README.md", "Run any program", 1)[0].text)
	worker.prints("received: hello Ada")
	worker.ctrlC()
	node.ctrlC()
}

func TestGettingStartedOnOneNode(t *testing.T) {
	parallel(t)
	r := newReader(t, &server{t: t, addr: freeAddr(t), http: newHTTPClient()})
	first := fences(t, gettingStarted, "Run your first job", 2)
	create := fences(t, gettingStarted, "Create more jobs", 1)[0].text
	goWorker := fences(t, gettingStarted, "Run a Go worker", 3)
	module, program, run := goWorker[0].text, goWorker[1].text, goWorker[2].text
	results := fences(t, gettingStarted, "See what happened", 3)
	history, printed, look := results[0].text, results[1].text, results[2].text

	node := r.serves(first[0].text)
	worker := r.leaves(r.dir, first[1].text)
	worker.prints("received: hello Bob")
	r.ends("welcome-bob", succeededState)
	r.outputs("curl -sf localhost:7070/console/jobs", "welcome-bob")
	worker.ctrlC()

	r.types(create)
	r.types(create) // The guide says that repeating these commands is harmless.
	mail := r.module(module)
	r.writes(filepath.Join(mail, "main.go"), program)
	r.compile(mail)
	r.types("./carillon jobs trigger heartbeat")
	worker = r.leaves(mail, run)
	worker.prints("welcome-ada attempt 1: hello Ada\n", "heartbeat attempt 1: tick\n", "welcome-eve attempt 1: hello Eve\n")
	worker.ctrlC()

	if got, want := alike(r.types(history)), alike(printed); !strings.HasPrefix(got, want+"\n") {
		t.Errorf("the history in the guide is\n%s\nit is now\n%s", want, got)
	}
	r.outputs(look, "exhausted", "EXECUTION_STATE_SUCCEEDED")
	cron := fences(t, gettingStarted, "Add a cron schedule", 2)
	r.outputs(cron[0].text, "nightly")
	r.outputs(cron[1].text, "2026-03-08T03:00:00-04:00", "2026-03-09T02:30:00-04:00")
	node.ctrlC()
}

func TestGettingStartedCluster(t *testing.T) {
	parallel(t)
	r := newReader(t, &server{t: t, addr: freeAddr(t), http: newHTTPClient()})
	shown := fences(t, gettingStarted, "Start a cluster", 5)
	r.types(shown[0].text) // the secret
	var nodes []*programWorker
	var addrs []string
	for _, port := range []string{"7171", "7172", "7173"} {
		addrs = append(addrs, freeAddr(t))
		r.ports = append(r.ports, "127.0.0.1:"+port, addrs[len(addrs)-1])
	}
	for _, node := range shown[1:4] {
		nodes = append(nodes, r.leaves(r.dir, node.text))
	}
	for i, addr := range addrs {
		if r.addr = addr; r.waitReady() != nil {
			t.Fatalf("n%d is not ready\n%s", i+1, nodes[i].log)
		}
	}
	if out := r.types(shown[4].text); !strings.Contains(out, "n3") || !strings.Contains(out, "everywhere") {
		t.Errorf("%s\nsays\n%s", shown[4].text, out)
	}
	for _, node := range nodes {
		node.ctrlC()
	}
}

// The examples are fragments, so the test wraps each in a function.
func TestGoClientGuideExamples(t *testing.T) {
	parallel(t)
	r := newReader(t, startServer(t, "", "--shards", "4"))
	mail := r.module(fences(t, gettingStarted, "Run a Go worker", 3)[0].text)
	produce := fences(t, "../docs/guides/go-client.md", "Creating jobs", 1)[0].text
	work := fences(t, "../docs/guides/go-client.md", "Running a worker", 1)[0].text
	typed := fences(t, "../docs/guides/go-client.md", "Typed jobs", 4)
	r.writes(filepath.Join(mail, "main.go"), `package main

import (
	"context"
	"fmt"
	"log"
	"os"
	"os/signal"
	"syscall"
	"time"

	"github.com/carillon-scheduler/carillon/client"
)

`+typed[0].text+`
func workTyped(ctx context.Context, c *client.Client) error {
`+typed[1].text+`
	return err
}

func produceTyped(ctx context.Context, c *client.Client) error {
`+typed[2].text+`
	fmt.Println(result)
	return err
}

func createAndWait(ctx context.Context, c *client.Client) error {
`+typed[3].text+`
	fmt.Println("in one request:", result, receipt.ID != "")
	return err
}

func send(_ context.Context, payload []byte) ([]byte, error) {
	fmt.Printf("sent %s\n", payload)
	return payload, nil
}

func produce(ctx context.Context) error {
`+strings.ReplaceAll(produce, "10.0.0.1:7070,10.0.0.2:7070", r.addr)+`
	fmt.Println("created", receipt.ID)
	return err
}

func work(c *client.Client) error {
`+work+`
	return err
}

func main() {
	if err := produce(context.Background()); err != nil {
		log.Fatal(err)
	}
	c, err := client.New("`+r.addr+`")
	if err != nil {
		log.Fatal(err)
	}
	go workTyped(context.Background(), c)
	for _, step := range []func(context.Context, *client.Client) error{produceTyped, createAndWait} {
		if err := step(context.Background(), c); err != nil {
			log.Fatal(err)
		}
	}
	if err := work(c); err != nil {
		log.Fatal(err)
	}
}
`)
	r.compile(mail)
	w := r.leaves(mail, "go run .")
	w.prints("created welcome-eve\n", "charged 500 cents\n", "in one request: charged 500 cents true\n", "sent hello Eve\n")
	w.ctrlC()
}

func TestCurlAndWorkerGuideExamples(t *testing.T) {
	parallel(t)
	r := newReader(t, startServer(t, "", "--shards", "4"))
	r.types(fences(t, "../docs/reference/api.md", "Jobs with curl", 1)[0].text)

	r.create(&carillonv1.JobSpec{Id: "bad", Queue: "mail", Schedule: in(0), Retry: &carillonv1.RetryPolicy{MaxAttempts: 1}})
	failing := r.leaves(r.dir, "exec carillon work --queue mail -- false")
	r.ends("bad", deadState)
	failing.ctrlC()

	r.writes(filepath.Join(r.dir, "make-thumbnail"), "#!/bin/sh\necho \"$@\"; base64\n")
	r.create(&carillonv1.JobSpec{Id: "thumbnail", Queue: "thumbnails", Schedule: in(0), Payload: []byte("picture")})
	w := r.leaves(r.dir, fences(t, "../docs/guides/workers.md", "Running a program", 2)[0].text) // The second block is a systemd unit.
	want := "--size 200\n" + base64.StdEncoding.EncodeToString([]byte("picture")) + "\n"
	if got := string(r.ends("thumbnail", succeededState).GetResult()); got != want {
		t.Errorf("the program's result is %q; want %q", got, want)
	}
	w.ctrlC()

	dead := fences(t, "../docs/guides/workers.md", "Dead-letter queue", 2)
	r.types(dead[0].text)
	r.outputs("cat dead.jsonl", `"bad"`)
	group := strings.TrimSpace(r.types("carillon dead-letters groups --queue mail -o json | jq -r '.groups[0].id'"))
	r.outputs(strings.ReplaceAll(dead[1].text, "5f0c7d1e9a3b2c48", group), group)
	if requeues := r.execution(r.onlyExecution("bad").GetId()).GetRequeues(); len(requeues) != 1 {
		t.Errorf("after its group was requeued, the dead letter has the requeues %v", requeues)
	}
}

func TestFairnessGuideExamples(t *testing.T) {
	parallel(t)
	const page = "../docs/guides/fairness-and-limits.md"
	r := newReader(t, startServer(t, "", "--shards", "4"))
	r.types(fences(t, page, "Priorities and fair shares", 1)[0].text)
	r.writes(filepath.Join(r.dir, "handle"), "#!/bin/sh\n")
	w := r.leaves(r.dir, fences(t, page, "Several queues", 1)[0].text)
	await(t, "the tenant's job is done", func() bool {
		all := r.list(&carillonv1.ListExecutionsRequest{Tenant: "acme"})
		return len(all) == 1 && all[0].GetState() == succeededState
	})
	w.ctrlC()
	r.types(fences(t, page, "Concurrency and rate limits", 1)[0].text)
	r.outputs(fences(t, page, "Backpressure", 1)[0].text, "10m")
	r.outputs(fences(t, page, "Quotas", 1)[0].text, "100000")
}

func TestScheduleGuideExamples(t *testing.T) {
	parallel(t)
	const page = "../docs/guides/schedules.md"
	r := newReader(t, startServer(t, "", "--shards", "4"))
	r.outputs(fences(t, page, "Previewing a schedule", 1)[0].text, "2026-03-11T02:30:00-04:00")
	for _, section := range []string{"Creating a schedule", "Alerts on missed runs", "Why did a job not run?", "Backfill", "Pausing"} {
		r.types(fences(t, page, section, 1)[0].text)
	}
	r.outputs("carillon jobs get billing", "carillon/expect-success")
	files := fences(t, page, "Schedules as files", 2)
	r.writes(filepath.Join(r.dir, "schedules.yaml"), files[0].text)
	r.types(files[1].text)
	r.outputs("cat exported.yaml", "weekly-report", "disk-check")
}

func TestVirtualClockExample(t *testing.T) {
	parallel(t)
	r := newReader(t, &server{t: t, addr: freeAddr(t), http: newHTTPClient()})
	shown := fences(t, "../docs/guides/testing.md", "From the command line", 2)
	node := r.serves(shown[0].text)
	r.outputs(shown[1].text, "2026-03-09T06:00:00Z", "2026-03-29T00:00:00Z")
	node.ctrlC()
}

// ends waits until the job's only execution has reached the wanted state, and returns it.
func (r *reader) ends(id string, want carillonv1.ExecutionState) *carillonv1.Execution {
	r.t.Helper()
	await(r.t, id+" has ended", func() bool { return r.onlyExecution(id).GetState() == want })
	return r.execution(r.onlyExecution(id).GetId())
}
