//go:build deploy && kubernetes && linux

package deploy

import (
	"net/http"
	"os"
	"slices"
	"strings"
	"testing"
)

const (
	smallValues = " --set config.shards=4,minReadySeconds=1"
	install     = "helm install carillon CHART --set safeguards=policy" + smallValues
	upgrade     = "helm upgrade carillon CHART --reuse-values"
	awaitJob    = "kubectl wait job --for=condition=complete --timeout=3m -l app.kubernetes.io/component="
)

// TestKubernetes follows docs/operations/kubernetes.md against a real API server and controller manager. make test-kubernetes runs it.
func TestKubernetes(t *testing.T) {
	if os.Getenv(releaseVariable) == "" {
		t.Fatalf("%s is not set; run make test-kubernetes", releaseVariable)
	}
	dir := enterSandbox(t)
	if dir == "" {
		return
	}
	connectPods(t)
	plane := startControlPlane(t, dir)
	for _, scenario := range []struct {
		name string
		run  func(*testing.T, *installation)
	}{
		{"rollout", aRolloutWaitsForAPodThatIsDown},
		{"eviction", anEvictionWaitsForAWipedPodAndFailsNoCall},
		{"scaling", scalingRestartsNothingAndStopsOnlyRemovedNodes},
		{"recovery", jobsBackUpRestoreAndRescue},
		{"upgrade", theReleasedChartUpgradesAndStartsCold},
	} {
		t.Run(scenario.name, func(t *testing.T) { scenario.run(t, newInstallation(t, plane, scenario.name)) })
	}
}

// takeDown deletes a pod, and keeps its successor from starting until the returned function is called.
func takeDown(in *installation, name string) (bringBack func()) {
	in.kubelet.held.Store(name, true)
	in.run("kubectl delete pod " + name)
	return func() { in.kubelet.held.Delete(name) }
}

// awaitRefusal waits until the StatefulSet controller has been refused the deletion of a pod.
func awaitRefusal(in *installation, reason string, stillRunning func()) {
	in.t.Helper()
	type event struct{ Message string }
	eventually(in.t, "the controller is refused", func() bool {
		stillRunning()
		var events struct{ Items []event }
		check(in.t, in.api(http.MethodGet, "events", nil, &events))
		return slices.ContainsFunc(events.Items, func(e event) bool { return strings.Contains(e.Message, reason) })
	})
}

func aRolloutWaitsForAPodThatIsDown(_ *testing.T, in *installation) {
	// The policy must also work for a release that is installed again.
	in.run(install)
	in.awaitPods(3)
	in.run("helm uninstall carillon --cascade=foreground") // Its --wait sometimes fails at once while the pods are stopping.
	in.run("kubectl wait --for=delete --timeout=3m statefulset/carillon")
	in.run(install)
	in.awaitPods(3)

	defer in.keepCalling()()
	stillRunning := in.keepRunning("carillon-1", "carillon-2")
	bringBack := takeDown(in, "carillon-0")
	in.run(upgrade + " --set config.verify-every=2h")
	awaitRefusal(in, "the update waits", stillRunning)
	bringBack()
	in.awaitPods(3)
}

func anEvictionWaitsForAWipedPodAndFailsNoCall(t *testing.T, in *installation) {
	in.run(install)
	in.awaitPods(3)
	defer in.keepCalling()()
	in.run("kubectl delete pvc data-carillon-2 --wait=false")
	bringBack := takeDown(in, "carillon-2")
	evict := func() error {
		return in.api(http.MethodPost, "pods/carillon-1/eviction", fields{
			"apiVersion": "policy/v1", "kind": "Eviction", "metadata": fields{"name": "carillon-1"},
		}, nil)
	}
	if err := evict(); err == nil || !strings.Contains(err.Error(), "disruption budget") {
		t.Fatalf("the eviction of a second pod: %v", err)
	}
	evicted := in.api.pods()["carillon-1"].Metadata.UID
	in.kubelet.held.Store("carillon-1", true)
	bringBack()
	eventually(t, "the eviction is allowed", func() bool { return evict() == nil })
	eventually(t, "the pod has stopped", func() bool { return in.api.pods()["carillon-1"].Metadata.UID != evicted })
	in.run("carillon queues create needs-the-control-plane")
	in.run("carillon jobs list")
}

func scalingRestartsNothingAndStopsOnlyRemovedNodes(t *testing.T, in *installation) {
	const scale, notRemoved = "kubectl scale statefulset carillon --replicas=", "still a node of the cluster"
	in.run(install + " --set locality.perPod={zone=a,zone=b,zone=c}")
	in.awaitPods(3)
	stillRunning := in.keepRunning("carillon-0", "carillon-1", "carillon-2")
	in.run(upgrade + " --set replicas=4,locality.perPod={zone=a,zone=b,zone=c,zone=a}")
	in.awaitPods(4)
	stillRunning()
	in.run(scale + "5")
	in.awaitPods(5)

	in.refuses(upgrade+" --set replicas=4", notRemoved)
	in.refuses(scale+"4", notRemoved)
	in.refuses(`kubectl patch statefulset carillon -p {"spec":{"replicas":3}}`, notRemoved)
	in.refuses(scale+"2", "at least 3")
	in.run(scale + "64 --dry-run=server")
	in.refuses(scale+"65", "no configuration")

	// A pod that is down lets the number pass, but the last pod stays until its node is removed.
	lastRunning := in.keepRunning("carillon-4")
	bringBack := takeDown(in, "carillon-3")
	in.run(scale + "4")
	awaitRefusal(in, notRemoved, lastRunning)
	bringBack()
	eventually(t, "the pod is back", func() bool { return in.api.pods()["carillon-3"].ready() })
	for _, name := range []string{"carillon-4", "carillon-3"} {
		in.run("carillon cluster drain " + name)
		in.run("carillon cluster remove-node " + name)
		eventually(t, "the removed node has ended", func() bool { return !in.api.pods()[name].ready() })
	}
	in.run(upgrade + " --set replicas=3,locality.perPod={zone=a,zone=b,zone=c} --force-conflicts")
	in.awaitPods(3)
	stillRunning()
	in.run("carillon cluster verify")

	in.run(upgrade + " --set safeguards=none")
	in.run(scale + "2 --dry-run=server")
}

func jobsBackUpRestoreAndRescue(t *testing.T, in *installation) {
	check(t, in.api(http.MethodPost, "persistentvolumeclaims", fields{
		"metadata": fields{"name": "backups"},
		"spec":     fields{"accessModes": []string{"ReadWriteOnce"}, "resources": fields{"requests": fields{"storage": "1Gi"}}},
	}, nil))
	in.run("kubectl create serviceaccount scheduler")
	in.run(install + ",serviceAccountName=scheduler,credentials.encryption=true,backup.encryption=true,backup.to=/backups,backup.claimName=backups")
	in.awaitPods(3)
	for _, name := range []string{"first", "second"} {
		in.run("carillon jobs create --in 24h --id " + name)
		in.run("kubectl create job --from=cronjob/carillon-backup " + name)
		in.run("kubectl wait --for=condition=complete --timeout=3m job/" + name)
	}
	restore := upgrade + " --set restore.from=/backups/" + in.run("kubectl get pods -l job-name=second -o jsonpath={.items[0].metadata.name}")

	in.run(upgrade + " --set replicas=0")
	in.awaitPods(0)
	in.refuses(restore, "belongs to the old cluster")
	in.run("kubectl delete pvc -l app.kubernetes.io/name=carillon,app.kubernetes.io/instance=carillon")
	in.run(restore)
	in.run(awaitJob + "restore")
	in.run(upgrade + " --set restore.from=,replicas=3")
	in.awaitPods(3)
	in.run("carillon backup release --yes")
	in.run("carillon jobs get second")
	in.run("carillon jobs create --in 24h --id third")

	in.run(upgrade + " --set replicas=0")
	in.awaitPods(0)
	in.run(upgrade + " --set rescue.pod=carillon-1")
	in.run(strings.Replace(awaitJob, "complete", "failed", 1) + "rescue")
	in.run(upgrade + " --set rescue.args={--yes}")
	in.run(awaitJob + "rescue")
	in.run("kubectl delete pvc data-carillon-0 data-carillon-2")
	in.run(upgrade + " --set rescue.pod=,replicas=3 --set-json rescue.args=[]")
	in.awaitPods(3)
	in.run("carillon jobs get third")
	in.run("carillon cluster verify")
}

func theReleasedChartUpgradesAndStartsCold(_ *testing.T, in *installation) {
	const asOwner = " --kube-as-user=owner" // who has no rights outside the namespace
	in.run("kubectl create rolebinding owner --clusterrole=admin --user=owner")
	in.run("helm install carillon RELEASED" + smallValues + ",image.tag=released,config.raise-level-after=1s")
	in.awaitPods(3)
	in.run("carillon jobs create --in 24h --id old")
	in.run("carillon cluster split 1")
	bringBack := takeDown(in, "carillon-0")
	in.refuses(upgrade+asOwner, "carillon-0 is not ready")
	bringBack()
	in.awaitPods(3)
	in.run(upgrade + asOwner + " --set image.tag=local")
	in.awaitPods(3)
	in.awaitNewestLevel()

	stillRunning := in.keepRunning("carillon-0", "carillon-1", "carillon-2")
	in.run(upgrade + " --set safeguards=policy")
	in.awaitPods(3)
	stillRunning()
	in.run("kubectl delete pods --all")
	in.awaitPods(3)
	in.run("carillon jobs get old")
}
