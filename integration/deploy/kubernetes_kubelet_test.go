//go:build deploy && kubernetes && linux

package deploy

import (
	"context"
	"fmt"
	"net/http"
	"os/exec"
	"slices"
	"sync"
	"syscall"
	"testing"
	"time"
)

const pollEvery = 500 * time.Millisecond

// pod has the fields of a Pod that the kubelet reads.
type pod struct {
	Metadata struct{ Name, UID, DeletionTimestamp string }
	Spec     struct {
		RestartPolicy                 string
		TerminationGracePeriodSeconds int
		SecurityContext               struct{ RunAsUser, FSGroup int }
		InitContainers, Containers    []podContainer
		Volumes                       []podVolume
	}
	Status struct{ Conditions []condition }
}

type condition struct{ Type, Status string }

func (p pod) ready() bool {
	return p.Metadata.DeletionTimestamp == "" && slices.Contains(p.Status.Conditions, condition{"Ready", "True"})
}

type podContainer struct {
	Image string
	Args  []string
	Env   []struct {
		Name, Value string
		ValueFrom   struct{ FieldRef struct{ FieldPath string } }
	}
	ReadinessProbe struct {
		probe
		PeriodSeconds, FailureThreshold int
	}
	Lifecycle struct {
		PreStop struct {
			Sleep struct{ Seconds int }
		}
	}
	VolumeMounts []struct{ Name, MountPath string }
}

// kubelet replaces the scheduler and the kubelets of one Kubernetes namespace. It runs and restarts containers, reports their
// readiness, and stops them with their preStop delay and grace period. Each pod has one goroutine.
type kubelet struct {
	t       *testing.T
	api     namespaceAPI
	runtime *podRuntime
	// held has the names of the pods that must not start, as if no machine had room for them.
	held sync.Map
}

// namespaceAPI calls the API server with a path below one namespace of the core API, such as "pods/NAME".
type namespaceAPI func(method, path string, body fields, result any) error

// pods returns nothing if the API server does not respond.
func (api namespaceAPI) pods() map[string]pod {
	var list struct{ Items []pod }
	_ = api(http.MethodGet, "pods", nil, &list)
	pods := map[string]pod{}
	for _, p := range list.Items {
		pods[p.Metadata.Name] = p
	}
	return pods
}

// pause returns false if ctx ends first.
func pause(ctx context.Context, d time.Duration) bool {
	select {
	case <-ctx.Done():
		return false
	case <-time.After(d):
		return true
	}
}

// run kills the containers and returns when the test ends.
func (k *kubelet) run() {
	var workers sync.WaitGroup
	defer workers.Wait()
	stops := map[string]context.CancelFunc{}
	for pause(k.t.Context(), pollEvery) {
		for name, p := range k.api.pods() {
			stop, started := stops[p.Metadata.UID]
			if _, held := k.held.Load(name); !started && !held && k.bind(p) == nil {
				ctx, cancel := context.WithCancel(k.t.Context())
				stops[p.Metadata.UID] = cancel
				workers.Go(func() { k.runPod(ctx, p) })
			} else if started && p.Metadata.DeletionTimestamp != "" {
				stop()
			}
		}
	}
}

func (k *kubelet) bind(p pod) error {
	return k.api(http.MethodPost, "pods/"+p.Metadata.Name+"/binding", fields{
		"metadata": fields{"name": p.Metadata.Name, "uid": p.Metadata.UID}, "target": fields{"name": "machine"},
	}, nil)
}

// runPod runs a pod until ctx ends, and then completes its deletion.
func (k *kubelet) runPod(ctx context.Context, p pod) {
	phase := "Succeeded"
	for _, c := range slices.Concat(p.Spec.InitContainers, p.Spec.Containers) {
		err := k.runContainer(ctx, p, c)
		for p.Spec.RestartPolicy == "Always" && pause(ctx, 3*time.Second) {
			err = k.runContainer(ctx, p, c)
		}
		if err != nil && k.t.Context().Err() == nil {
			k.t.Logf("%s: %v", p.Metadata.Name, err)
			phase = "Failed"
			break
		}
	}
	k.report(p, phase, false)
	<-ctx.Done()
	// The API server removes a finished pod by itself.
	_ = k.api(http.MethodDelete, "pods/"+p.Metadata.Name, fields{"gracePeriodSeconds": 0, "preconditions": fields{"uid": p.Metadata.UID}}, nil)
}

func (k *kubelet) runContainer(ctx context.Context, p pod, c podContainer) error {
	cmd, err := k.runtime.start(k.t.Context(), p, c)
	if err != nil {
		return err
	}
	running, exited := context.WithCancel(k.t.Context())
	var watchers sync.WaitGroup
	defer watchers.Wait()
	defer exited()
	watchers.Go(func() { k.probe(running, p, c) })
	watchers.Go(func() {
		select {
		case <-ctx.Done():
			k.terminate(running, p, c, cmd)
		case <-running.Done():
		}
	})
	return cmd.Wait()
}

func (k *kubelet) terminate(running context.Context, p pod, c podContainer, cmd *exec.Cmd) {
	delay := time.Duration(c.Lifecycle.PreStop.Sleep.Seconds) * time.Second
	pause(running, delay)
	_ = cmd.Process.Signal(syscall.SIGTERM) // it may have exited
	if pause(running, time.Duration(p.Spec.TerminationGracePeriodSeconds)*time.Second-delay) {
		k.t.Errorf("%s did not stop within its grace period", p.Metadata.Name)
		_ = cmd.Process.Kill()
	}
}

// probe notices success sooner than a real kubelet would, which is the harder case, and tolerates failures for as long.
func (k *kubelet) probe(running context.Context, p pod, c podContainer) {
	k.report(p, "Running", false)
	spec := c.ReadinessProbe
	if spec.HTTPGet.Path == "" {
		return
	}
	defer k.report(p, "Running", false)
	client := &http.Client{Timeout: 3 * time.Second, Transport: &http.Transport{DisableKeepAlives: true}}
	url := fmt.Sprint("http://", podIP(p.Metadata.Name), port, spec.HTTPGet.Path)
	var succeeded time.Time
	for reported := false; pause(running, pollEvery); {
		if callJSON(client, "", http.MethodGet, url, nil, nil) == nil {
			succeeded = time.Now()
		}
		if ready := time.Since(succeeded) < time.Duration(spec.FailureThreshold*spec.PeriodSeconds)*time.Second; ready != reported {
			k.report(p, "Running", ready)
			reported = ready
		}
	}
}

func (k *kubelet) report(p pod, phase string, ready bool) {
	status := map[bool]string{true: "True", false: "False"}[ready]
	err := k.api(http.MethodPatch, "pods/"+p.Metadata.Name+"/status", fields{
		"metadata": fields{"uid": p.Metadata.UID},
		"status": fields{
			"phase": phase, "podIP": podIP(p.Metadata.Name),
			"conditions": []fields{{"type": "Ready", "status": status, "lastTransitionTime": time.Now()}},
		},
	}, nil)
	if err != nil {
		k.t.Log(err)
	}
}
