package integration

import (
	"encoding/base64"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"syscall"
	"testing"
	"time"

	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// What README and the pages under docs/ show to be typed is taken from them, typed and run. Left out are the demo, which CI runs, and what
// names hosts that do not exist, as the relay's receiver (relay_test.go has one). The Go test of docs/testing.md is in client/clienttest.

// fence is a block of a page between ```LANGUAGE and ```.
type fence struct{ language, text string }

// fences are the blocks of a section, which must be n: who adds one says here what becomes of it.
func fences(t *testing.T, page, section string, n int) (all []fence) {
	t.Helper()
	_, body, found := strings.Cut(readDoc(t, page), "\n## "+section+"\n")
	body, _, _ = strings.Cut(body, "\n## ")
	for _, m := range regexp.MustCompile("(?ms)^```(\\w*)\n(.*?)^```$").FindAllStringSubmatch(body, -1) {
		all = append(all, fence{m[1], m[2]})
	}
	if !found || len(all) != n {
		t.Fatalf("%s has %d blocks in %q; this test knows %d: have it play the others, too", page, len(all), section, n)
	}
	return all
}

// reader is somebody who types what the docs show, in a directory like a checkout in which carillon was built.
type reader struct {
	*server
	dir string
	// ports are old and new addresses beside the server's.
	ports []string
}

func newReader(t *testing.T, s *server) *reader {
	t.Helper()
	for _, program := range []string{"bash", "curl", "jq"} {
		if _, err := exec.LookPath(program); err != nil {
			t.Skipf("the docs' command lines need %s, which is not here", program)
		}
	}
	r := &reader{server: s, dir: filepath.Join(t.TempDir(), "carillon")}
	if err := os.Mkdir(r.dir, 0o700); err != nil {
		t.Fatal(err)
	}
	if err := os.Symlink(binary, filepath.Join(r.dir, "carillon")); err != nil {
		t.Fatal(err)
	}
	return r
}

// shell is a shell that runs a block in a directory, with this test's ports in place of the page's.
func (r *reader) shell(dir, block string) *exec.Cmd {
	block = strings.NewReplacer(append(r.ports, "localhost:7070", r.addr)...).Replace(block)
	cmd := exec.Command("bash", "-e", "-c", block)
	cmd.Dir = dir
	cmd.Env = append(os.Environ(), "CARILLON_LISTEN="+r.addr, "CARILLON_ADDR="+r.addr, "CARILLON_TENANT=default",
		"PATH="+r.dir+":"+os.Getenv("PATH"))
	return cmd
}

// types runs a block to its end and returns what it prints, which must have no error of the API.
func (r *reader) types(block string) string {
	r.t.Helper()
	out, err := r.shell(r.dir, block).CombinedOutput()
	if err != nil || strings.Contains(string(out), `"code":`) {
		r.t.Fatalf("%s\nends with %v:\n%s", block, err, out)
	}
	return string(out)
}

// leaves runs a block in a terminal of its own until ctrlC.
func (r *reader) leaves(dir, block string) *programWorker {
	r.t.Helper()
	cmd := r.shell(dir, block)
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	w := r.startProcess(cmd)
	r.t.Cleanup(func() { _ = syscall.Kill(-cmd.Process.Pid, syscall.SIGKILL) }) // unless all of it has ended
	return w
}

// ctrlC interrupts all that runs in a terminal; it must end well.
func (w *programWorker) ctrlC() {
	w.t.Helper()
	if err := syscall.Kill(-w.cmd.Process.Pid, syscall.SIGINT); err != nil {
		w.t.Error(err)
	}
	code := w.ends()
	failed := code != 0
	if strings.Contains(w.cmd.String(), "go run") { // which ends with 1 then, and says so if the program has failed
		failed = strings.Contains(w.log.String(), "exit status")
	}
	if failed {
		w.t.Errorf("after Ctrl-C it ends with %d", code)
	}
}

// prints waits until it has printed all of the texts.
func (w *programWorker) prints(texts ...string) {
	w.t.Helper()
	for _, text := range texts {
		await(w.t, 2*time.Minute, "it prints "+text, func() bool { return strings.Contains(w.log.String(), text) })
	}
}

// module makes the module of README beside the checkout, and has it use this checkout, whose packages are built and whose modules are
// known by their sums: so the network is needed for nothing but modules that are not on this machine.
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

func (r *reader) writes(name, text string) {
	r.t.Helper()
	if err := os.WriteFile(name, []byte(text), 0o700); err != nil {
		r.t.Fatal(err)
	}
}

// alike makes equal what differs from run to run: times, the worker's name and the widths of columns.
func alike(output string) string {
	for _, c := range [][2]string{
		{`\d{4}-\d\d-\d\dT[\d:.]+(Z|[+-]\d\d:\d\d)`, "INSTANT"}, {`\d\d:\d\d:\d\d(\.\d+)?Z`, "CLOCK"}, {`\b(\d+m)?[\d.]+m?s\b`, "SPAN"},
		{`~\d{13}`, "~MILLIS"}, {`(CLOCK +succeeded +)\S+-\d+`, "${1}WORKER"}, {` +`, " "},
	} {
		output = regexp.MustCompile(c[0]).ReplaceAllString(output, c[1])
	}
	return strings.TrimSpace(output)
}

func TestReadmeAsItStands(t *testing.T) {
	t.Parallel()
	r := newReader(t, &server{t: t, addr: freeAddr(t), http: newHTTPClient()})
	shown := fences(t, "../README.md", "Five minutes", 9)
	serve, create, module, program, run, work, history, printed, look := shown[0].text, shown[1].text, shown[2].text, shown[3].text,
		shown[4].text, shown[5].text, shown[6].text, shown[7].text, shown[8].text

	node := r.leaves(r.dir, serve)
	if err := r.waitReady(30 * time.Second); err != nil {
		t.Fatalf("%v\n%s", err, node.log)
	}
	r.types(create)
	r.types(create) // "repeated unchanged, they change nothing"
	mail := r.module(module)
	r.writes(filepath.Join(mail, "main.go"), program)
	worker := r.leaves(mail, run)
	worker.prints("welcome-ada attempt 1: hello Ada\n", "welcome-bob attempt 1: hello Bob\n", "welcome-eve attempt 1: hello Eve\n")
	worker.ctrlC()

	worker = r.leaves(r.dir, work)
	r.types("./carillon jobs trigger heartbeat")
	worker.prints("attempt 1 of heartbeat: tick")
	worker.ctrlC()

	if got, want := alike(r.types(history)), alike(printed); got != want {
		t.Errorf("README's history is\n%s\nit is now\n%s", want, got)
	}
	for _, want := range []string{"exhausted", "EXECUTION_STATE_SUCCEEDED"} {
		if out := r.types(look); !strings.Contains(out, want) {
			t.Errorf("%s\nsays nothing of %s:\n%s", look, want, out)
		}
	}
	calendar := fences(t, "../README.md", "By the calendar", 4)
	if got, want := alike(r.types(calendar[0].text)), alike(calendar[1].text); got != want {
		t.Errorf("README's job by the calendar is\n%s\nit is now\n%s", want, got)
	}
	if got, want := r.types(calendar[2].text), calendar[3].text; got != want {
		t.Errorf("README's preview is\n%s\nit is now\n%s", want, got)
	}
	node.ctrlC()
}

func TestReadmesClusterAsItStands(t *testing.T) {
	t.Parallel()
	r := newReader(t, &server{t: t, addr: freeAddr(t), http: newHTTPClient()})
	shown := fences(t, "../README.md", "Three make a cluster", 5)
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
		if r.addr = addr; r.waitReady(30*time.Second) != nil {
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

// The two programs of docs/client.md, each the body of a function.
func TestClientDocsAsTheyStand(t *testing.T) {
	t.Parallel()
	r := newReader(t, startServer(t, "", "--shards", "4"))
	mail := r.module(fences(t, "../README.md", "Five minutes", 9)[2].text)
	produce := fences(t, "../docs/client.md", "Producing", 1)[0].text
	work := fences(t, "../docs/client.md", "Working", 2)[0].text // the other one has gaps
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
	if err := work(c); err != nil {
		log.Fatal(err)
	}
}
`)
	w := r.leaves(mail, "go mod tidy && go run .")
	w.prints("created welcome-eve\n", "sent hello Eve\n")
	w.ctrlC()
}

// The jobs and the worker with curl of docs/api.md, and the program of docs/workers.md.
func TestShellDocsAsTheyStand(t *testing.T) {
	t.Parallel()
	r := newReader(t, startServer(t, "", "--shards", "4"))
	r.types(fences(t, "../docs/api.md", "Jobs with curl", 1)[0].text)

	once := &carillonv1.RetryPolicy{MaxAttempts: 1}
	r.create(&carillonv1.JobSpec{Id: "good", Queue: "mail", Schedule: in(0), Payload: []byte("hello \x00\n")})
	r.create(&carillonv1.JobSpec{Id: "bad", Queue: "mail", Schedule: in(0), Retry: once})
	r.create(&carillonv1.JobSpec{Id: "unread", Queue: "mail", Schedule: in(0), Retry: once,
		Payload: []byte("hello\n" + strings.Repeat("more than a pipe holds\n", 10_000))})
	r.writes(filepath.Join(r.dir, "work"), "#!/bin/sh\nread -r word && echo \"$word\" | tr a-z A-Z\n") // fails without a line
	curl := fences(t, "../docs/api.md", "A worker with curl", 2)
	r.leaves(r.dir, curl[0].text)
	r.ends("good", succeededState)
	r.ends("bad", deadState)
	r.ends("unread", succeededState)

	r.create(&carillonv1.JobSpec{Id: "long", Queue: "long", Schedule: in(0)})
	lease := r.claimOne("shell", "long")
	variables := "json='Content-Type: application/json' id='" + lease.GetExecutionId() + "' token='" + lease.GetLeaseToken() + "'\n"
	if out := r.types(variables + curl[1].text); !strings.Contains(out, "HEARTBEAT_STATUS_OK") {
		t.Errorf("the heartbeat with curl says %s", out)
	}

	r.writes(filepath.Join(r.dir, "make-thumbnail"), "#!/bin/sh\necho \"$@\"; base64\n")
	r.create(&carillonv1.JobSpec{Id: "thumbnail", Queue: "thumbnails", Schedule: in(0), Payload: []byte("picture")})
	w := r.leaves(r.dir, fences(t, "../docs/workers.md", "Any program", 2)[0].text) // the other one is a unit of systemd
	want := "--size 200\n" + base64.StdEncoding.EncodeToString([]byte("picture")) + "\n"
	if got := string(r.ends("thumbnail", succeededState).GetResult()); got != want {
		t.Errorf("the program's result is %q; want %q", got, want)
	}
	w.ctrlC()
}

// The queue, the tenant, the job, the worker and the limits of docs/dispatch.md.
func TestDispatchDocsAsTheyStand(t *testing.T) {
	t.Parallel()
	r := newReader(t, startServer(t, "", "--shards", "4"))
	r.types(fences(t, "../docs/dispatch.md", "Turns", 1)[0].text)
	r.writes(filepath.Join(r.dir, "handle"), "#!/bin/sh\n")
	w := r.leaves(r.dir, fences(t, "../docs/dispatch.md", "Several queues", 1)[0].text)
	await(t, 30*time.Second, "the tenant's job is done", func() bool {
		all := r.list(&carillonv1.ListExecutionsRequest{Tenant: "acme"})
		return len(all) == 1 && all[0].GetState() == succeededState
	})
	w.ctrlC()
	r.types(fences(t, "../docs/dispatch.md", "Limits", 2)[0].text) // the other one is a drawing
}

// ends waits until the job's only execution is in its last state.
func (r *reader) ends(id string, want carillonv1.ExecutionState) *carillonv1.Execution {
	r.t.Helper()
	await(r.t, 30*time.Second, id+" has ended", func() bool { return r.onlyExecution(id).GetState() == want })
	return r.execution(r.onlyExecution(id).GetId())
}
