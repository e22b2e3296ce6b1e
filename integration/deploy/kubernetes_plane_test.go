//go:build deploy && kubernetes && linux

package deploy

import (
	"bytes"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/carillon-scheduler/carillon/internal/testutil/testserver"
	"github.com/carillon-scheduler/carillon/internal/testutil/testwait"
)

// The addresses exist only in the test's own network namespace, which has no route to anything else.
const (
	apiServer = "https://127.0.0.1:6443"
	subnet    = "10.77.0."
	serviceIP = subnet + "1"
	// sandboxVariable passes the working directory to the process inside the namespaces.
	sandboxVariable = "CARILLON_KUBERNETES_SANDBOX"
)

// enterSandbox runs the test again in new network, mount and process namespaces, so that no interface, mount or process outlives
// it. It returns a directory there, and "" in the original process once the other has ended.
func enterSandbox(t *testing.T) string {
	if dir := os.Getenv(sandboxVariable); dir != "" && os.Getpid() == 1 {
		check(t, syscall.Mount("proc", "/proc", "proc", 0, ""))
		check(t, syscall.Mount("tmpfs", "/run", "tmpfs", 0, "")) // ip netns keeps its names here
		check(t, ip("link set lo up", "link add name pods up type bridge", "address add "+serviceIP+"/24 dev pods"))
		return dir
	}
	if os.Geteuid() != 0 {
		t.Fatal("this test needs root, to create namespaces and to run the pods as their user")
	}
	dir := t.TempDir()
	cmd := exec.Command(os.Args[0], os.Args[1:]...)
	cmd.Env = []string{
		sandboxVariable + "=" + dir, "HOME=" + dir, "KUBECONFIG=" + dir + "/kubeconfig", "PATH=" + os.Getenv("PATH"),
		"CARILLON_TEST_BINARY=" + testserver.Binary(t), releaseVariable + "=" + os.Getenv(releaseVariable),
	}
	cmd.Stdout, cmd.Stderr = os.Stdout, os.Stderr
	cmd.SysProcAttr = &syscall.SysProcAttr{
		Cloneflags: syscall.CLONE_NEWNET | syscall.CLONE_NEWPID, Unshareflags: syscall.CLONE_NEWNS, Pdeathsig: syscall.SIGKILL,
	}
	check(t, cmd.Run())
	return ""
}

func ip(commands ...string) error {
	for _, command := range commands {
		if out, err := exec.Command("ip", strings.Fields(command)...).CombinedOutput(); err != nil {
			return fmt.Errorf("ip %s: %w: %s", command, err, out)
		}
	}
	return nil
}

// eventually polls until a condition is true.
var eventually = testwait.Within(timeout).Until

// controlPlane is a real etcd, kube-apiserver and kube-controller-manager.
type controlPlane struct {
	dir, token string
	client     *http.Client
}

// certify creates ca.pem, server.pem and server-key.pem in dir, and returns the configuration of a client that trusts them.
func certify(t *testing.T, dir, host string) *tls.Config {
	output(t, exec.Command(testserver.Binary(t), "certs", "create", "--dir", dir, "--host", host))
	roots := x509.NewCertPool()
	roots.AppendCertsFromPEM(must(os.ReadFile(dir + "/ca.pem")))
	return &tls.Config{RootCAs: roots}
}

func startControlPlane(t *testing.T, dir string) *controlPlane {
	transport := &http.Transport{TLSClientConfig: certify(t, dir, "127.0.0.1"), ForceAttemptHTTP2: true}
	c := &controlPlane{dir: dir, token: rand.Text(), client: &http.Client{Transport: transport, Timeout: timeout}}
	check(t, os.WriteFile(dir+"/tokens.csv", []byte(c.token+",admin,admin,system:masters\n"), 0o600))
	check(t, os.WriteFile(dir+"/kubeconfig", fmt.Appendf(nil, `
apiVersion: v1
kind: Config
clusters: [{name: test, cluster: {server: %q, certificate-authority: ca.pem}}]
users: [{name: test, user: {token: %q}}]
contexts: [{name: test, context: {cluster: test, user: test}}]
current-context: test
`, apiServer, c.token), 0o600))
	c.start(t, "etcd", `--data-dir=etcd --unsafe-no-fsync --listen-peer-urls=http://127.0.0.1:2380
		--listen-client-urls=http://127.0.0.1:2379 --advertise-client-urls=http://127.0.0.1:2379`)
	c.start(t, "kube-apiserver", `--etcd-servers=http://127.0.0.1:2379 --bind-address=127.0.0.1 --advertise-address=`+serviceIP+`
		--tls-cert-file=server.pem --tls-private-key-file=server-key.pem --token-auth-file=tokens.csv --authorization-mode=RBAC
		--service-account-key-file=server.pem --service-account-signing-key-file=server-key.pem --service-account-issuer=`+apiServer+`
		--service-cluster-ip-range=10.78.0.0/24`)
	eventually(t, "the API server is ready", func() bool { return c.call(http.MethodGet, "/readyz", nil, nil) == nil })
	c.start(t, "kube-controller-manager", `--kubeconfig=kubeconfig --secure-port=0 --leader-elect=false --use-service-account-credentials
		--controllers=statefulset,disruption,job,cronjob,endpoint,garbagecollector,serviceaccount,pvc-protection,clusterrole-aggregation`)
	return c
}

func (c *controlPlane) start(t *testing.T, program, flags string) {
	cmd := exec.Command(program, strings.Fields(flags)...)
	cmd.Dir = c.dir
	testserver.Start(t, cmd)
}

func showLogOnFailure(t *testing.T, path string) {
	if t.Failed() {
		text := must(os.ReadFile(path))
		t.Logf("the end of %s:\n%s", filepath.Base(path), text[max(0, len(text)-2000):])
	}
}

// fields is a JSON object.
type fields = map[string]any

// call sends a request to the API server. body and result may be nil.
func (c *controlPlane) call(method, path string, body fields, result any) error {
	return callJSON(c.client, c.token, method, apiServer+path, body, result)
}

func callJSON(client *http.Client, token, method, url string, body fields, result any) error {
	var content []byte
	if body != nil {
		content = must(json.Marshal(body))
	}
	req := must(http.NewRequest(method, url, bytes.NewReader(content)))
	req.Header.Set("Authorization", "Bearer "+token)
	req.Header.Set("Content-Type", "application/json")
	if method == http.MethodPatch {
		req.Header.Set("Content-Type", "application/strategic-merge-patch+json")
	}
	res, err := client.Do(req)
	if err != nil {
		return err
	}
	defer res.Body.Close()
	text, err := io.ReadAll(res.Body)
	switch {
	case res.StatusCode >= http.StatusMultipleChoices:
		return fmt.Errorf("%s %s: %s: %s", method, url, res.Status, text)
	case err != nil || result == nil:
		return err
	}
	return json.Unmarshal(text, result)
}
