//go:build deploy && kubernetes && linux

package deploy

import (
	"context"
	"crypto/rand"
	"crypto/sha256"
	"crypto/tls"
	"fmt"
	"io"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/carillon-scheduler/carillon/fsm/bound"
	"github.com/carillon-scheduler/carillon/internal/testutil/testserver"
)

const (
	// releaseVariable names a directory with the source of the last release and its binary.
	releaseVariable = "CARILLON_RELEASE_SOURCE"
	chartPath       = "/deploy/helm/carillon"
	// endpointLag is how long the Service takes to notice a change of its endpoints, as kube-proxy does.
	endpointLag = time.Second
)

// installation is a Kubernetes namespace for one release named carillon, with its Secrets, a kubelet and the clients' Service.
type installation struct {
	t              *testing.T
	plane          *controlPlane
	api            namespaceAPI
	kubelet        *kubelet
	dir, namespace string
	tls            *tls.Config
	// endpoints has the addresses to which the Service sends new connections.
	endpoints atomic.Pointer[[]string]
}

func newInstallation(t *testing.T, plane *controlPlane, namespace string) *installation {
	in := &installation{t: t, plane: plane, dir: filepath.Join(plane.dir, namespace), namespace: namespace}
	in.api = func(method, path string, body fields, result any) error {
		return plane.call(method, "/api/v1/namespaces/"+namespace+"/"+path, body, result)
	}
	in.tls = certify(t, in.dir, "carillon."+namespace+".svc,"+serviceIP+","+podIP("carillon-0"))
	credentials := "kubectl create secret generic carillon-credentials"
	for _, key := range []string{"cluster-secret", "admin-token", "encryption-key", "backup-key"} {
		check(t, os.WriteFile(filepath.Join(in.dir, key), fmt.Appendf(nil, "%x", sha256.Sum256([]byte(rand.Text()))), 0o600))
		credentials += " --from-file=" + key
	}
	labels := fields{"pod-security.kubernetes.io/enforce": "restricted"}
	check(t, plane.call(http.MethodPost, "/api/v1/namespaces", fields{"metadata": fields{"name": namespace, "labels": labels}}, nil))
	in.run(credentials)
	in.run("kubectl create secret tls carillon-tls --cert server.pem --key server-key.pem")

	images := map[string]string{"carillon:local": testserver.Binary(t), "carillon:released": os.Getenv(releaseVariable) + "/carillon"}
	in.kubelet = &kubelet{t: t, api: in.api, runtime: &podRuntime{api: in.api, dir: in.dir, namespace: namespace, images: images}}
	in.endpoints.Store(new([]string))
	turn := 0
	forward(t, serviceIP+port, func() string {
		if addrs := *in.endpoints.Load(); len(addrs) > 0 {
			turn++
			return addrs[turn%len(addrs)]
		}
		return ""
	})
	var background sync.WaitGroup
	background.Go(in.kubelet.run)
	background.Go(in.followEndpoints)
	t.Cleanup(func() {
		background.Wait()
		for _, log := range must(filepath.Glob(in.dir + "/*.log")) {
			showLogOnFailure(t, log)
		}
	})
	return in
}

func (in *installation) followEndpoints() {
	for in.t.Context().Err() == nil {
		var endpoints struct {
			Subsets []struct{ Addresses []struct{ IP string } }
		}
		_ = in.api(http.MethodGet, "endpoints/carillon", nil, &endpoints) // there are none before the installation
		var addrs []string
		for _, subset := range endpoints.Subsets {
			for _, address := range subset.Addresses {
				addrs = append(addrs, address.IP+port)
			}
		}
		pause(in.t.Context(), endpointLag)
		in.endpoints.Store(&addrs)
	}
}

// command prepares a line of kubectl, helm or carillon. CHART stands for the chart, and RELEASED for that of the last release.
func (in *installation) command(line string) *exec.Cmd {
	in.t.Helper()
	in.t.Log(time.Now().Format(time.TimeOnly), line)
	paths := strings.NewReplacer("CHART", must(filepath.Abs(repository+chartPath)), "RELEASED", os.Getenv(releaseVariable)+chartPath)
	words := strings.Fields(line)
	for i := range words {
		words[i] = paths.Replace(words[i])
	}
	if words[0] == "carillon" {
		words[0] = testserver.Binary(in.t)
		words = append(words, "--addr", podIP("carillon-0")+port, "--tls-ca=ca.pem", "--token-file=admin-token", "--timeout", timeout.String())
	} else {
		words = append(words, "--kubeconfig", in.plane.dir+"/kubeconfig", "--namespace", in.namespace)
	}
	cmd := exec.Command(words[0], words[1:]...)
	cmd.Dir = in.dir
	return cmd
}

func (in *installation) run(line string) string {
	in.t.Helper()
	return output(in.t, in.command(line))
}

func (in *installation) refuses(line, reason string) {
	in.t.Helper()
	if out, err := in.command(line).CombinedOutput(); err == nil || !strings.Contains(string(out), reason) {
		in.t.Fatalf("got %v, want a refusal with %q:\n%s", err, reason, out)
	}
}

// awaitPods waits until n pods are up to date, available and in the Service, and there are no others.
func (in *installation) awaitPods(n int) {
	in.t.Helper()
	eventually(in.t, fmt.Sprint(n, " pods are available"), func() bool {
		var set struct {
			Metadata struct{ Generation int }
			Status   struct{ ObservedGeneration, Replicas, UpdatedReplicas, AvailableReplicas int }
		}
		check(in.t, in.plane.call(http.MethodGet, "/apis/apps/v1/namespaces/"+in.namespace+"/statefulsets/carillon", nil, &set))
		s := set.Status
		return s.ObservedGeneration == set.Metadata.Generation && s.Replicas == n && s.UpdatedReplicas == n && s.AvailableReplicas == n &&
			len(*in.endpoints.Load()) == n
	})
}

// awaitNewestLevel waits until the shards of the first pod are at this version's state machine level.
func (in *installation) awaitNewestLevel() {
	in.t.Helper()
	client := &http.Client{Transport: &http.Transport{TLSClientConfig: in.tls.Clone(), DisableKeepAlives: true}, Timeout: timeout}
	req := must(http.NewRequest(http.MethodGet, "https://"+podIP("carillon-0")+port+"/metrics", nil))
	req.Header.Set("Authorization", "Bearer "+string(must(os.ReadFile(in.dir+"/admin-token"))))
	eventually(in.t, "the level has risen", func() bool {
		res, err := client.Do(req)
		check(in.t, err)
		defer res.Body.Close()
		return strings.Contains(string(must(io.ReadAll(res.Body))), fmt.Sprintf("\ncarillon_level %d\n", bound.MaxLevel))
	})
}

// keepRunning returns a function that checks that none of the named pods has been stopped since.
func (in *installation) keepRunning(names ...string) (verify func()) {
	before := in.api.pods()
	return func() {
		in.t.Helper()
		now := in.api.pods()
		for _, name := range names {
			if now[name].Metadata != before[name].Metadata {
				in.t.Fatalf("%s was stopped", name)
			}
		}
	}
}

// keepCalling creates jobs through the Service, without retries, until the returned function is called. Every call must succeed.
// One caller keeps its HTTP/2 connection, and the other connects for each call.
func (in *installation) keepCalling() (stop func()) {
	ctx, cancel := context.WithCancel(in.t.Context())
	token := string(must(os.ReadFile(in.dir + "/admin-token")))
	var callers sync.WaitGroup
	for _, reuse := range []bool{true, false} {
		transport := &http.Transport{TLSClientConfig: in.tls.Clone(), ForceAttemptHTTP2: reuse, DisableKeepAlives: !reuse}
		client := &http.Client{Transport: transport, Timeout: timeout}
		callers.Go(func() {
			defer client.CloseIdleConnections()
			for pause(ctx, 100*time.Millisecond) {
				job := fields{"schedule": fields{"delay": "3600s"}}
				if err := callJSON(client, token, http.MethodPost, "https://"+serviceIP+port+"/v1/jobs", job, nil); err != nil {
					in.t.Errorf("a call failed at %s: %v", time.Now().Format(time.TimeOnly), err)
					return
				}
			}
		})
	}
	return func() { cancel(); callers.Wait() }
}
