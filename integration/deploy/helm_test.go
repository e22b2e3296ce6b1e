//go:build deploy && linux

package deploy

import (
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"reflect"
	"regexp"
	"slices"
	"strings"
	"testing"

	"filippo.io/age"
	"go.yaml.in/yaml/v4"

	"github.com/carillon-scheduler/carillon/internal/testutil/testwait"
)

// object has the fields of the chart's Kubernetes objects that the tests read.
type object struct {
	Kind     string
	Metadata struct{ Name, Namespace string }
	Data     map[string]string
	Spec     struct {
		Replicas                 int
		ServiceName              string `yaml:"serviceName"`
		PodManagementPolicy      string `yaml:"podManagementPolicy"`
		ClusterIP                string `yaml:"clusterIP"`
		PublishNotReadyAddresses bool   `yaml:"publishNotReadyAddresses"`
		Template                 struct {
			Metadata struct{ Annotations map[string]string }
			Spec     podSpec
		}
	}
}

type podSpec struct {
	ServiceAccount  string `yaml:"serviceAccountName"`
	GracePeriod     int    `yaml:"terminationGracePeriodSeconds"`
	SecurityContext struct {
		RunAsUser int `yaml:"runAsUser"`
		FSGroup   int `yaml:"fsGroup"`
	} `yaml:"securityContext"`
	Containers []struct {
		Args []string
		Env  []struct {
			Name, Value string
			ValueFrom   struct {
				FieldRef struct {
					FieldPath string `yaml:"fieldPath"`
				} `yaml:"fieldRef"`
				SecretKeyRef struct{ Name, Key string } `yaml:"secretKeyRef"`
			} `yaml:"valueFrom"`
		}
		Startup      probe `yaml:"startupProbe"`
		Liveness     probe `yaml:"livenessProbe"`
		Readiness    probe `yaml:"readinessProbe"`
		VolumeMounts []struct {
			Name      string
			MountPath string `yaml:"mountPath"`
		} `yaml:"volumeMounts"`
	}
	Volumes []volume
}

type probe struct {
	HTTPGet struct{ Path string } `yaml:"httpGet"`
}

type volume struct {
	Name      string
	ConfigMap struct{ Name string } `yaml:"configMap"`
	Claim     struct {
		Name string `yaml:"claimName"`
	} `yaml:"persistentVolumeClaim"`
	Secret struct {
		SecretName  string      `yaml:"secretName"`
		DefaultMode os.FileMode `yaml:"defaultMode"`
	}
}

// release holds the rendered objects by "Kind/name".
type release map[string]object

func helmTemplate(values string) *exec.Cmd { return helmTemplateAs("carillon", values) }

func helmTemplateAs(name, values string) *exec.Cmd {
	cmd := exec.Command("helm", "template", name, repository+"/deploy/helm/carillon", "--namespace", "jobs", "--values", "-")
	cmd.Stdin = strings.NewReader(values)
	return cmd
}

func render(t *testing.T, values string) release { return renderAs(t, "carillon", values) }

func renderAs(t *testing.T, name, values string) release {
	r := release{}
	loader := must(yaml.NewLoader(strings.NewReader(output(t, helmTemplateAs(name, values)))))
	for {
		var o object
		err := loader.Load(&o)
		if errors.Is(err, io.EOF) {
			return r
		}
		check(t, err)
		r[o.Kind+"/"+o.Metadata.Name] = o
	}
}

func (r release) statefulSet() object {
	for _, o := range r {
		if o.Kind == "StatefulSet" {
			return o
		}
	}
	return object{}
}

// host returns the DNS name that Kubernetes gives a pod.
func (r release) host(ordinal int) string {
	set := r.statefulSet()
	return fmt.Sprintf("%s-%d.%s.%s.svc.cluster.local", set.Metadata.Name, ordinal, set.Spec.ServiceName, set.Metadata.Namespace)
}

// pod returns what the kubelet would run, on a machine in one of three zones.
func (r release) pod(e *engine, ordinal int) container {
	c := container{name: fmt.Sprint(r.statefulSet().Metadata.Name, "-", ordinal), host: r.host(ordinal)}
	return r.container(e, r.statefulSet().Spec.Template.Spec, c, map[string]string{
		"metadata.name": c.name,
		"metadata.labels['topology.kubernetes.io/region']": "north",
		"metadata.labels['topology.kubernetes.io/zone']":   fmt.Sprint("north-", ordinal%3),
	})
}

// container completes c from a pod's spec. fields has the values that its environment may refer to.
func (r release) container(e *engine, spec podSpec, c container, fields map[string]string) container {
	c.user, c.files = spec.SecurityContext.RunAsUser, map[string]file{}
	if c.user != imageUser(e.t) || spec.SecurityContext.FSGroup != c.user {
		e.t.Fatalf("the pod's user and group are %+v, want those of the image", spec.SecurityContext)
	}
	var references []string
	for _, variable := range spec.Containers[0].Env {
		value := strings.NewReplacer(references...).Replace(variable.Value) + fields[variable.ValueFrom.FieldRef.FieldPath]
		references = append(references, "$("+variable.Name+")", value)
		c.env = append(c.env, variable.Name+"="+value)
	}
	for _, arg := range spec.Containers[0].Args {
		c.args = append(c.args, strings.NewReplacer(references...).Replace(arg))
	}
	volumes := map[string]volume{}
	for _, v := range spec.Volumes {
		volumes[v.Name] = v
	}
	for _, mount := range spec.Containers[0].VolumeMounts {
		r.mount(e, &c, volumes[mount.Name], mount.MountPath)
	}
	return c
}

// secretKeys lists the Secrets that the documentation asks for, and the engine's credential for each key.
var secretKeys = map[string]map[string]string{
	"carillon-credentials": {
		"cluster-secret": "cluster-secret", "additional-cluster-secret": "next-cluster-secret",
		"admin-token": "admin.token", "encryption-key": "data.key",
	},
	"carillon-tls": {"tls.crt": "server.pem", "tls.key": "server-key.pem", "ca.crt": "ca.pem"},
	"connectors":   {"hook.secret": "next-cluster-secret"},
	"archive-key":  {"archive-key": "archive.key"},
}

func (r release) mount(e *engine, c *container, v volume, path string) {
	switch {
	case v.ConfigMap.Name != "":
		name := c.name + ".yaml" // the other files name hosts that may not exist
		c.files[path+"/"+name] = file{content: []byte(r["ConfigMap/"+v.ConfigMap.Name].Data[name]), mode: 0o644}
	case v.Secret.SecretName != "":
		for key, credential := range secretKeys[v.Secret.SecretName] {
			c.files[path+"/"+key] = file{content: e.secrets[credential], mode: v.Secret.DefaultMode | 0o440} // as fsGroup does
		}
	case v.Claim.Name != "": // all pods share it
		shared, link := e.path("claim-"+v.Claim.Name), e.path(c.name+path)
		check(e.t, errors.Join(os.MkdirAll(shared, 0o777), os.Chmod(shared, 0o777), os.MkdirAll(filepath.Dir(link), 0o755), os.Symlink(shared, link)))
	default:
		c.volumes = append(c.volumes, path)
	}
}

func TestTheChartStartsACluster(t *testing.T) {
	t.Parallel()
	r := render(t, "")
	set := r.statefulSet().Spec
	if nodes := r["Service/"+set.ServiceName].Spec; nodes.ClusterIP != "None" || !nodes.PublishNotReadyAddresses || set.PodManagementPolicy != "Parallel" {
		t.Error("the pods would wait for each other's readiness, and never form a cluster")
	}
	probes := set.Template.Spec.Containers[0]
	e := newEngine(t, r.host(0), r.host(1), r.host(2))
	var pods []container
	for i := range set.Replicas {
		pods = append(pods, r.pod(e, i))
		e.create(pods[i])
	}

	// A pod that waits for its peers must be kept alive, and must not get requests.
	stopFirst := e.start(pods[0])
	e.await(pods[0], probes.Startup.HTTPGet.Path, http.StatusOK)
	e.await(pods[0], probes.Liveness.HTTPGet.Path, http.StatusOK)
	e.await(pods[0], probes.Readiness.HTTPGet.Path, http.StatusServiceUnavailable)

	e.start(pods[1])
	e.start(pods[2])
	for _, pod := range pods {
		e.await(pod, probes.Readiness.HTTPGet.Path, http.StatusOK)
	}
	e.checkCluster(pods)

	stopFirst()
	e.start(pods[0])
	e.await(pods[0], probes.Readiness.HTTPGet.Path, http.StatusOK)
	e.checkCluster(pods)
	if _, err := os.Stat(e.path("carillon-0/var/lib/carillon/data/pebble")); err != nil {
		t.Errorf("the data is not on the persistent volume: %v", err)
	}
}

func TestAFourthPodJoinsWithEveryOptionOn(t *testing.T) {
	t.Parallel()
	const values = `
credentials: {encryption: true, additionalClusterSecret: true}
tls: {clientCertificates: true}
locality: {fromPodLabels: true}
config: {shards: 2, event-retention-bytes: 2147483648, memory-bytes: 1GiB, trusted-proxy: [10.0.0.0/8]}
`
	before, after := render(t, values), render(t, values+"replicas: 4")
	if !reflect.DeepEqual(before.statefulSet().Spec.Template, after.statefulSet().Spec.Template) {
		t.Error("scaling changes the pod template, which restarts every pod")
	}
	e := newEngine(t, after.host(0), after.host(1), after.host(2), after.host(3))
	pods := []container{before.pod(e, 0), before.pod(e, 1), before.pod(e, 2), after.pod(e, 3)}
	for _, pod := range pods {
		e.create(pod)
	}
	for _, pod := range pods {
		e.start(pod)
	}
	for _, pod := range pods {
		e.await(pod, "/readyz", http.StatusOK)
	}
	e.checkCluster(pods)
	if want := "CARILLON_LOCALITY=region=north,zone=north-1"; !slices.Contains(pods[1].env, want) {
		t.Errorf("the second pod's environment is %q, want %s in it", pods[1].env, want)
	}
	if out := output(t, e.command(pods[3], []string{"encryption", "status", "--data", "/var/lib/carillon/data", "-o", "json"})); !strings.Contains(out, `"encrypted"`) {
		t.Errorf("the data is not encrypted: %s", out)
	}
}

func TestValuesReachThePodsFiles(t *testing.T) {
	t.Parallel()
	plain := render(t, "")
	r := render(t, `{tls: {enabled: false}, locality: {perPod: ["zone=a", "region=r,zone=b"]}}`)
	second := r["ConfigMap/carillon"].Data["carillon-1.yaml"]
	if !strings.Contains(second, "\ninsecure: true\n") || strings.Contains(second, "tls-") || !strings.Contains(second, `locality: "region=r,zone=b"`) {
		t.Errorf("the second pod's file is:\n%s", second)
	}
	changed := render(t, "config: {log-level: debug}")
	if reflect.DeepEqual(plain.statefulSet().Spec.Template.Metadata, changed.statefulSet().Spec.Template.Metadata) {
		t.Error("a changed setting does not restart the pods")
	}
}

func TestThePodsArchiveToASharedVolumeThatTheJobRestores(t *testing.T) {
	t.Parallel()
	//lint:ignore SA1019 This is the kind of key that cluster init writes.
	identity := must(age.GenerateX25519Identity())
	values := fmt.Sprintf(`
credentials: {encryption: true}
config: {archive-every: 200ms}
archive: {to: /var/lib/carillon-archive/prod, claimName: archive, retention: 48h, recipients: [%s]}
`, identity.Recipient())
	r := render(t, values)
	e := newEngine(t, r.host(0), r.host(1), r.host(2))
	pods := []container{r.pod(e, 0), r.pod(e, 1), r.pod(e, 2)}
	for _, pod := range pods {
		e.create(pod)
		e.start(pod)
	}
	e.await(pods[0], "/readyz", http.StatusOK)
	e.awaitStatus(pods[0], regexp.MustCompile(`"recoveryPoint"`), "-o", "json")

	e.secrets["archive.key"] = []byte(identity.String())
	r = render(t, values+"replicas: 0\nrestore: {from: /var/lib/carillon-archive/prod, at: latest, keySecretName: archive-key}")
	job := r.container(e, r["Job/carillon-restore-1"].Spec.Template.Spec, container{name: "restore"}, nil)
	e.create(job)
	output(t, e.command(job, job.args))
	if _, err := os.Stat(e.path("claim-data-carillon-0/data/pebble")); err != nil {
		t.Errorf("the Job did not restore into the first pod's volume: %v", err)
	}
}

func TestTheNodesAndTheRestoreJobGetTheS3Settings(t *testing.T) {
	t.Parallel()
	r := render(t, `
replicas: 0
archive: {to: "s3://b/p", s3: {endpoint: "https://s3.example.com", region: north, secretName: storage}}
restore: {from: "s3://b/p", at: "2027-01-10T09:00:00Z"}
backup: {serviceAccountName: backups, args: [--s3-use-role]}
serviceAccountAnnotations: {eks.amazonaws.com/role-arn: archiver}
`)
	const settings = "\narchive-to: \"s3://b/p\"\narchive-s3-endpoint: \"https://s3.example.com\"\narchive-s3-region: \"north\"\n"
	if file := r["ConfigMap/carillon"].Data["carillon-0.yaml"]; !strings.Contains(file, settings) {
		t.Errorf("the first pod's file is:\n%s", file)
	}
	job := r["Job/carillon-restore-1"].Spec.Template.Spec
	const args = "backup restore --from s3://b/p --at 2027-01-10T09:00:00Z --s3-endpoint=https://s3.example.com --s3-region=north --data=/var/lib/carillon/data"
	if got := strings.Join(job.Containers[0].Args, " "); got != args {
		t.Errorf("the Job runs %q, want %q", got, args)
	}
	for _, pod := range []podSpec{r.statefulSet().Spec.Template.Spec, job} {
		var fromSecret []string
		for _, variable := range pod.Containers[0].Env {
			if ref := variable.ValueFrom.SecretKeyRef; ref.Name == "storage" && ref.Key == variable.Name {
				fromSecret = append(fromSecret, variable.Name)
			}
		}
		if _, ok := r["ServiceAccount/"+pod.ServiceAccount]; !ok || !slices.Equal(fromSecret, []string{"AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY"}) {
			t.Errorf("%s has the account %q, and %q from the Secret", pod.Containers[0].Args[0], pod.ServiceAccount, fromSecret)
		}
	}
}

func TestTheChartRejectsBadValues(t *testing.T) {
	t.Parallel()
	for values, want := range map[string]string{
		"replicas: 2":                                                   "replicas",
		"restore: {from: /backups/1}":                                   "replicas: 0",
		"{replicas: 0, rescue: {pod: carillon-3}}":                      "rescue.pod must be",
		"backup: {to: /tmp, claimName: backups}":                        "backup.to must be",
		"{backup: {to: 's3://b/p'}, credentials: {encryption: true}}":   "needs backup.encryption",
		"backup: {schedule: '@daily'}":                                  "needs backup.to",
		"archive: {to: /var/lib/carillon/a, claimName: a}":              "archive.to must be",
		"archive: {to: /var/lib/carillon-archive}":                      "archive.to must be",
		"archive: {to: 's3://b/p', recipients: [AGE-SECRET]}":           "recipients",
		"{archive: {to: 's3://b/p'}, credentials: {encryption: true}}":  "needs archive.recipients",
		"archive: {to: 's3://b/p', s3: {useRole: true, secretName: s}}": "only one of",
		"{serviceAccountName: a, serviceAccountAnnotations: {b: c}}":    "only one of",
		"config: {archive-to: /tmp}":                                    "config.archive-to is set by the chart",
		"config: {relays: []}":                                          "use connectors.relays",
		"connectors: {outboxes: [{name: a}]}":                           "database-url-file",
		"standby: {join: ['a:1']}":                                      "needs locality.region",
		"{standby: {join: ['carillon-0.a:1']}, locality: {region: us}}": "another release name",
		"replicaCount: 5":                                               "replicaCount",
		"config: {listen: 'a:1'}":                                       "config.listen is set by the chart",
		"locality: {perPod: [eu-west-1]}":                               "perPod",
		"locality: {fromPodLabels: true, perPod: [zone=a]}":             "only one of",
		"locality: {perPod: [zone=a, zone=b, zone=c, zone=d]}":          "more entries",
		"tls: {enabled: false, clientCertificates: true}":               "needs tls.enabled",
	} {
		if out, err := helmTemplate(values).CombinedOutput(); err == nil || !strings.Contains(string(out), want) {
			t.Errorf("%s: got %v, want an error with %q:\n%s", values, err, want, out)
		}
	}
}

func TestScalingUpChangesNoRunningPod(t *testing.T) {
	t.Parallel()
	before := render(t, "locality: {perPod: [zone=a, zone=b, zone=c]}")
	after := render(t, "{replicas: 65, locality: {perPod: [zone=a, zone=b, zone=c, zone=a]}}")
	if !reflect.DeepEqual(before.statefulSet().Spec.Template, after.statefulSet().Spec.Template) {
		t.Error("a new pod's locality changes the pod template")
	}
	if before["ConfigMap/carillon"].Data["carillon-63.yaml"] == "" || after["ConfigMap/carillon"].Data["carillon-64.yaml"] == "" {
		t.Error("a pod that kubectl scale or Helm adds has no configuration")
	}
}

func TestTheGracePeriodCoversTheDelayAndTheShutdown(t *testing.T) {
	t.Parallel()
	for values, want := range map[string]int{
		"":                                  30,
		"terminationGracePeriodSeconds: 10": 25,
		"config: {shutdown-timeout: 1m30s}": 100,
		"{config: {shutdown-timeout: 1m}, preStopSeconds: 0}":      65,
		"config: {shutdown-timeout: PT2M}":                         3610,
		"extraEnv: [{name: CARILLON_SHUTDOWN_TIMEOUT, value: 2m}]": 130,
	} {
		if got := render(t, values).statefulSet().Spec.Template.Spec.GracePeriod; got != want {
			t.Errorf("%s: the grace period is %d s, want %d", values, got, want)
		}
	}
}

func TestTheChartRendersItsJobs(t *testing.T) {
	t.Parallel()
	for values, want := range map[string]string{
		"{enabled: true, serviceAccountName: jobs, backup: {to: 's3://b/p'}}":        "CronJob/carillon-backup",
		"{replicas: 0, restore: {from: 's3://b/p/1'}, locality: {perPod: [zone=a]}}": "Job/carillon-restore-1",
		"{replicas: 0, rescue: {pod: carillon-2}}":                                   "Job/carillon-rescue-1",
	} {
		if _, ok := render(t, values)[want]; !ok {
			t.Errorf("%s: there is no %s", values, want)
		}
	}
}

func TestOlderKubernetesGetsNothingThatItLacks(t *testing.T) {
	t.Parallel()
	for version, want := range map[string]bool{"1.29.9": false, "1.30.0-eks": true} {
		cmd := helmTemplate("")
		cmd.Args = append(cmd.Args, "--kube-version", version)
		if out := output(t, cmd); strings.Contains(out, "preStop:") != want || strings.Contains(out, "ValidatingAdmissionPolicy") {
			t.Errorf("Kubernetes %s: the presence of the preStop delay and the policy should be %v", version, want)
		}
	}
}

// awaitStatus waits until the output of `cluster status` matches.
func (e *engine) awaitStatus(c container, want *regexp.Regexp, flags ...string) {
	e.t.Helper()
	testwait.Within(timeout).NoError(e.t, func() error {
		if status := output(e.t, e.client(c, append([]string{"cluster", "status"}, flags...)...)); !want.MatchString(status) {
			return fmt.Errorf("the status does not match %s:\n%s", want, status)
		}
		return nil
	})
}
