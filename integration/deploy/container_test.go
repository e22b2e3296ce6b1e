//go:build deploy && linux

// Package deploy tests the files in deploy/ without a container engine. It starts real nodes with the arguments, environment and
// files that the Helm chart and the Compose file define. `make test-deploy` runs it.
package deploy

import (
	"bytes"
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/carillon-scheduler/carillon/internal/launch"
	"github.com/carillon-scheduler/carillon/internal/testutil/testserver"
	"github.com/carillon-scheduler/carillon/internal/testutil/testwait"
)

const (
	repository = "../.."
	port       = ":7070"
	// timeout is how long a node may take to become ready or to stop on a busy machine.
	timeout = 3 * time.Minute
)

// container describes what an engine would run.
type container struct {
	name string
	// host is the DNS name by which the other containers reach this one.
	host      string
	args, env []string
	user      int
	// volumes are the writable directories, and files the read-only files by their paths.
	volumes []string
	files   map[string]file
}

// file is a mounted file. Its group is that of the container's user.
type file struct {
	content []byte
	mode    os.FileMode
	owner   int
}

// engine runs containers as processes. Each gets a directory in place of its root and two loopback addresses: it listens on one in
// place of 0.0.0.0, and the other stands for its DNS name and forwards to the first. A node is therefore listed under the right
// address only if it advertises it. If the test runs as root, processes and files have the users that they would have in a container.
type engine struct {
	t   *testing.T
	dir string
	// port replaces the containers' port.
	port  string
	hosts []string
	// secrets holds the generated credentials by file name.
	secrets map[string][]byte
}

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

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func output(t *testing.T, cmd *exec.Cmd) string {
	t.Helper()
	var stderr bytes.Buffer
	cmd.Stderr = &stderr
	out, err := cmd.Output()
	if err != nil {
		t.Fatalf("%v: %v\n%s%s", cmd.Args, err, out, &stderr)
	}
	return string(out)
}

// newEngine prepares the binary and the credentials for containers with these DNS names.
func newEngine(t *testing.T, hosts ...string) *engine {
	e := &engine{t: t, dir: must(os.MkdirTemp("", "carillon-deploy-")), port: fmt.Sprint(":", must(launch.FreePorts(1))), hosts: hosts}
	t.Cleanup(func() { check(t, os.RemoveAll(e.dir)) })
	check(t, os.Chmod(e.dir, 0o755))
	// The containers' user may not be able to reach the original. A separate process copies it, because the child of a parallel test
	// could inherit the open file, which then cannot be executed.
	output(t, exec.Command("install", "-m", "755", testserver.Binary(t), e.path("carillon")))
	var addresses []string
	for _, host := range hosts {
		addresses = append(addresses, e.outerIP(host), e.innerIP(host))
	}
	output(t, exec.Command(e.path("carillon"), "certs", "create", "--dir", e.dir, "--host", strings.Join(addresses, ",")))
	e.secrets = map[string][]byte{}
	for _, name := range []string{"cluster-secret", "next-cluster-secret", "admin.token", "data.key"} {
		random := make([]byte, 32)
		must(rand.Read(random))
		check(t, os.WriteFile(e.path(name), fmt.Appendf(nil, "%x", random), 0o600))
	}
	for _, name := range []string{"cluster-secret", "next-cluster-secret", "admin.token", "data.key", "ca.pem", "server.pem", "server-key.pem"} {
		e.secrets[name] = must(os.ReadFile(e.path(name)))
	}
	return e
}

func (e *engine) path(name string) string { return filepath.Join(e.dir, name) }

func (e *engine) outerIP(host string) string {
	return fmt.Sprint("127.1.0.", 1+slices.Index(e.hosts, host))
}

func (e *engine) innerIP(host string) string {
	return fmt.Sprint("127.1.1.", 1+slices.Index(e.hosts, host))
}

// localize replaces the paths and addresses that only exist in a container.
func (e *engine) localize(c container, text string) string {
	pairs := []string{"0.0.0.0" + port, e.innerIP(c.host) + e.port, "localhost" + port, e.innerIP(c.host) + e.port}
	for _, dir := range []string{"/etc/", "/run/", "/var/"} {
		pairs = append(pairs, dir, e.path(c.name)+dir)
	}
	for _, host := range e.hosts {
		pairs = append(pairs, host+port, e.outerIP(host)+e.port, "advertise: "+host+"\n", "advertise: "+e.outerIP(host)+"\n")
	}
	text = strings.NewReplacer(pairs...).Replace(text)
	if strings.Contains(text, ".svc") {
		e.t.Fatalf("%s uses a DNS name that no pod has:\n%s", c.name, text)
	}
	return text
}

// create writes a container's files, and forwards its outer address until the test ends.
func (e *engine) create(c container) {
	e.writeFiles(c)
	forward(e.t, e.outerIP(c.host)+e.port, func() string { return e.innerIP(c.host) + e.port })
}

// writeFiles creates a container's volumes, and writes or replaces its files.
func (e *engine) writeFiles(c container) {
	own := func(path string, owner int) {
		if os.Geteuid() == 0 {
			check(e.t, os.Chown(path, owner, c.user))
		}
	}
	for _, volume := range c.volumes {
		check(e.t, os.MkdirAll(e.path(c.name+volume), 0o755))
		own(e.path(c.name+volume), c.user)
	}
	for name, f := range c.files {
		path := e.path(c.name + name)
		if strings.HasSuffix(name, ".yaml") {
			f.content = []byte(e.localize(c, string(f.content)))
		}
		if os.Geteuid() != 0 { // the file cannot belong to root
			f.mode &= 0o700
		}
		check(e.t, os.RemoveAll(path)) // it may be read-only
		check(e.t, errors.Join(os.MkdirAll(filepath.Dir(path), 0o755), os.WriteFile(path, f.content, f.mode), os.Chmod(path, f.mode)))
		own(path, f.owner)
	}
}

// forward passes each connection to the address that to returns.
func forward(t *testing.T, from string, to func() string) {
	listener := must(net.Listen("tcp", from))
	var copiers sync.WaitGroup
	t.Cleanup(func() { // runs after the nodes have stopped, which ends the connections
		listener.Close()
		copiers.Wait()
	})
	pipe := func(dst, src net.Conn) {
		_, _ = io.Copy(dst, src) // either side may go away
		dst.Close()
	}
	copiers.Go(func() {
		for {
			caller, err := listener.Accept()
			if err != nil {
				return
			}
			node, err := net.Dial("tcp", to())
			if err != nil {
				caller.Close()
				continue
			}
			copiers.Go(func() { pipe(node, caller) })
			copiers.Go(func() { pipe(caller, node) })
		}
	})
}

// command returns a command that runs the binary as if inside the container.
func (e *engine) command(c container, args []string) *exec.Cmd {
	cmd := exec.Command(e.path("carillon"))
	for _, arg := range args {
		cmd.Args = append(cmd.Args, e.localize(c, arg))
	}
	cmd.Dir, cmd.Env = e.path(c.name), []string{"TMPDIR=" + e.path(c.name+"/tmp")}
	for _, variable := range c.env {
		cmd.Env = append(cmd.Env, e.localize(c, variable))
	}
	cmd.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	if os.Geteuid() == 0 {
		cmd.SysProcAttr.Credential = &syscall.Credential{Uid: uint32(c.user), Gid: uint32(c.user)}
	}
	return cmd
}

// start runs a container until the test ends, or until stop is called. The node must then exit cleanly on SIGTERM.
func (e *engine) start(c container) (stop func()) {
	p := must(launch.Start(e.command(c, c.args)))
	stop = sync.OnceFunc(func() {
		if err := p.Stop(timeout); err != nil || e.t.Failed() {
			e.t.Errorf("%s ended with %v:\n%s", c.name, err, p.Log)
		}
	})
	e.t.Cleanup(stop)
	return stop
}

// await waits until a probe of a container, without TLS or credentials, gets the given status.
func (e *engine) await(c container, path string, want int) {
	e.t.Helper()
	client := &http.Client{Timeout: 10 * time.Second, Transport: &http.Transport{DisableKeepAlives: true}}
	probe := launch.Probe(client, "http://"+e.innerIP(c.host)+e.port+path, want)
	testwait.Within(timeout).NoError(e.t, func() error { return probe(e.t.Context()) })
}

// client returns a command that calls a container from outside, over TLS.
func (e *engine) client(c container, args ...string) *exec.Cmd {
	cmd := exec.Command(e.path("carillon"), append(args, "--timeout", timeout.String())...)
	cmd.Env = []string{
		"CARILLON_CONFIG=" + e.path("contexts.json"), "CARILLON_ADDR=" + e.outerIP(c.host) + e.port,
		"CARILLON_TLS_CA=" + e.path("ca.pem"), "CARILLON_TOKEN_FILE=" + e.path("admin.token"),
	}
	return cmd
}

// checkCluster checks that the containers form one cluster under their DNS names, that a job created on one is found on another, and
// that a caller without a token is refused.
func (e *engine) checkCluster(containers []container) {
	e.t.Helper()
	first, last := containers[0], containers[len(containers)-1]
	text := output(e.t, e.client(last, "cluster", "status", "-o", "json"))
	var status struct {
		Nodes []struct{ Name, Address string }
	}
	check(e.t, json.Unmarshal([]byte(text), &status))
	var got, want []string
	for _, n := range status.Nodes {
		got = append(got, n.Name+"="+n.Address)
	}
	for _, c := range containers {
		want = append(want, c.name+"="+e.outerIP(c.host)+e.port)
	}
	if slices.Sort(got); !slices.Equal(got, want) {
		e.t.Errorf("the nodes are %q, want %q", got, want)
	}
	id := rand.Text()
	output(e.t, e.client(first, "jobs", "create", "--id", id, "--in", "1h"))
	output(e.t, e.client(last, "jobs", "get", id))
	anonymous := e.client(first, "jobs", "get", id)
	anonymous.Env = slices.DeleteFunc(anonymous.Env, func(v string) bool { return strings.HasPrefix(v, "CARILLON_TOKEN") })
	if out, _ := anonymous.CombinedOutput(); anonymous.ProcessState.ExitCode() != 7 {
		e.t.Errorf("a call without a token was not refused: %s", out)
	}
}
