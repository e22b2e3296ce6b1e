package convert

import (
	"bytes"
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"regexp"
	"strings"
	"time"

	"go.yaml.in/yaml/v4"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/carillon-scheduler/carillon/cli/internal/input"
	"github.com/carillon-scheduler/carillon/cron"
	"github.com/carillon-scheduler/carillon/internal/text/usertext"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// kubernetesQueue is the default queue of converted CronJobs.
const kubernetesQueue = "kubernetes"

// These describe how Kubernetes retries the pods of a Job.
const (
	defaultBackoffLimit = 6
	firstBackoff        = 10 * time.Second
	maxBackoff          = 6 * time.Minute
)

var concurrencyPolicies = map[string]carillonv1.Overlap{
	"":        carillonv1.Overlap_OVERLAP_UNSPECIFIED,
	"Allow":   carillonv1.Overlap_OVERLAP_ALLOW,
	"Forbid":  carillonv1.Overlap_OVERLAP_SKIP,
	"Replace": carillonv1.Overlap_OVERLAP_CANCEL_RUNNING,
}

func (c *conversion) readKubernetes(text string) error {
	if c.Dialect >= cron.DialectQuartz {
		return fmt.Errorf("a CronJob's schedule is never in %s syntax; remove --dialect", c.Dialect)
	}
	width := input.NewYAMLReader(usertext.NewYAMLReader(strings.NewReader(text)), input.MaxYAMLWidth)
	read := c.readYAML
	if json.Valid([]byte(text)) {
		read = c.readJSON
	}
	err := read(width)
	if width.Exceeded() {
		return fmt.Errorf("a document has %w; shorten its lists, or convert it in parts", input.ErrYAMLTooWide)
	}
	return err
}

func (c *conversion) readJSON(width *input.YAMLReader) error {
	text, err := io.ReadAll(width)
	if err != nil {
		return err
	}
	root, err := parseJSON(string(text))
	if err == nil {
		c.readManifest(root, "", 0)
	}
	return err
}

func (c *conversion) readYAML(width *input.YAMLReader) error {
	collection := input.NewYAMLReader(width, maxCollectionWidth)
	loader, err := yaml.NewLoader(collection, yaml.WithPlugin(collection.ResetPerCollection()))
	for err == nil && c.overLimit() == nil {
		width.Reset()
		collection.Reset()
		var document yaml.Node
		if err = loader.Load(&document); err == nil {
			for _, root := range document.Content {
				c.readManifest(root, "", 0)
			}
		}
	}
	if err == nil || errors.Is(err, io.EOF) {
		return nil
	}
	if collection.Exceeded() {
		return fmt.Errorf("a list or object has more than %d punctuation characters; shorten it", maxCollectionWidth)
	}
	if invalid := (*yaml.LoadError)(nil); errors.As(err, &invalid) {
		err = fmt.Errorf("line %d is not valid YAML: %s", invalid.Mark.Line, invalid.Message)
	}
	return fmt.Errorf("%w; check for tabs and for a schedule without quotes, and render a template first, as with helm template", err)
}

// readManifest converts a manifest or a list of them. The items of a CronJobList may omit their kind.
func (c *conversion) readManifest(n *yaml.Node, defaultKind string, depth int) {
	w := &yamlWalk{conversion: c}
	if n = w.visit(n); n == nil {
		return
	}
	items := n.Content
	if n.Kind != yaml.SequenceNode {
		o := w.object("", n)
		kind := cmp.Or(o.text("kind"), defaultKind)
		if !strings.HasSuffix(kind, "List") {
			w.readObject(n.Line, kind, o)
			return
		}
		items, defaultKind = o.list("items"), strings.TrimSuffix(kind, "List")
	}
	if depth == maxNesting {
		w.fail(n, "lists are nested more than %d levels deep", maxNesting)
	}
	if w.err != nil {
		c.add(n.Line, nil, w.err)
		return
	}
	for _, item := range items {
		c.readManifest(item, defaultKind, depth+1)
	}
}

func (w *yamlWalk) readObject(line int, kind string, o *object) {
	switch {
	case kind == "":
		w.add(line, nil, errors.New("it is not a Kubernetes manifest, because it has no kind"))
	case !strings.EqualFold(kind, "CronJob"):
		w.note(line, "%.64s %.64q is not a CronJob and is ignored", kind, o.object("metadata").text("name"))
	default:
		notes := len(w.result.Notes)
		job, err := w.cronJob(line, o)
		if err = cmp.Or(w.err, err); err != nil {
			w.dropNotes(notes)
		}
		w.add(line, job, err)
	}
}

func (w *yamlWalk) cronJob(line int, o *object) (*carillonv1.JobSpec, error) {
	job := &carillonv1.JobSpec{Queue: cmp.Or(w.Queue, kubernetesQueue), ContentType: "application/json"}
	w.readMetadata(job, o.object("metadata"))
	if job.Id == "" {
		return nil, errors.New("it has no metadata.name")
	}
	spec := o.object("spec")
	template := spec.object("jobTemplate")
	jobSpec := template.object("spec")
	podTemplate := jobSpec.object("template")
	pod := podTemplate.object("spec")

	if cronJob, eachJob := spec.boolean("suspend"), jobSpec.boolean("suspend"); cronJob || eachJob {
		if err := w.suspend(line, job); err != nil {
			return nil, err
		}
	}
	if err := w.readSchedule(job, spec); err != nil {
		return nil, err
	}
	w.readRetries(job, jobSpec, pod)
	var err error
	if job.Payload, err = w.payloadOf(pod); err != nil {
		return nil, err
	}
	o.ignore("apiVersion", "status")
	for _, part := range []*object{o, spec, template, jobSpec, podTemplate, pod} {
		part.noteRest()
	}
	return job, nil
}

// readMetadata sets the id and labels. The id includes the namespace, because names are only unique within one.
func (w *yamlWalk) readMetadata(job *carillonv1.JobSpec, metadata *object) {
	job.Id = metadata.text("name")
	if namespace := metadata.text("namespace"); job.Id != "" && namespace != "" && namespace != "default" {
		job.Id = namespace + ":" + job.Id
	}
	labels := metadata.object("labels")
	for _, key := range labels.names() {
		line := labels.fields[key].line
		if value := labels.text(key); isValidLabel(key, value) {
			setLabel(job, key, value)
		} else {
			w.note(line, "the label %.80q is not carried over: a key has at most %d bytes and a value %d", key, maxLabelKeyBytes, maxLabelValueBytes)
		}
	}
	metadata.ignore("uid", "resourceVersion", "generation", "creationTimestamp", "managedFields", "selfLink")
	metadata.noteRest()
}

func (w *yamlWalk) readSchedule(job *carillonv1.JobSpec, spec *object) (err error) {
	line := spec.fields["schedule"].line
	fields := strings.Fields(spec.text("schedule"))
	if len(fields) == 0 {
		return errors.New("it has no spec.schedule")
	}
	times := fields
	if strings.Contains(fields[0], "TZ=") {
		times = fields[1:]
	}
	if len(times) > 5 {
		return fmt.Errorf("spec.schedule has %d fields; Kubernetes takes 5 (line %d)", len(times), line)
	}
	// Kubernetes combines the two day fields as Carillon does, but allows ? for * in every field.
	text := strings.ReplaceAll(strings.Join(fields, " "), "?", "*")
	if job.Schedule, err = w.schedule(line, text, cron.DialectStandard, spec.text("timeZone")); err != nil {
		return err
	}
	policy, known := spec.text("concurrencyPolicy"), false
	if job.Overlap, known = concurrencyPolicies[policy]; !known {
		return fmt.Errorf("spec.concurrencyPolicy is %.32q; it must be Allow, Forbid or Replace", policy)
	}
	deadline := w.seconds(spec, "startingDeadlineSeconds", maxDeadline)
	if policy == "" || policy == "Allow" {
		// Kubernetes makes up only for the latest run that it missed. The other policies already keep runs from piling up.
		deadline = min(cmp.Or(deadline, maxDeadline), shortestInterval(job.Schedule))
	}
	job.StartDeadline = durationOf(deadline)
	return nil
}

// shortestInterval is like shortestGap, but looks beyond an hour, so that a daily job may still start hours late.
func shortestInterval(s *carillonv1.Schedule) time.Duration {
	if s.GetCron() == nil {
		return shortestGap(s)
	}
	t := timetableOf(s.GetCron())
	if len(t.values(minuteAt)) > 1 {
		return shortestGap(s)
	}
	period := 2 * 366 * day // includes a February of 28 days
	if len(t.values(hourAt)) > 1 || t.fields[dayAt] == "*" && t.fields[monthAt] == "*" {
		period = 7 * day
	}
	return gapWithin(period, s.GetCron().Lines[0])
}

// readRetries sets the retry policy and the time limits. A Job's deadline covers all attempts, and a pod's covers one.
func (w *yamlWalk) readRetries(job *carillonv1.JobSpec, jobSpec, pod *object) {
	line := jobSpec.fields["backoffLimit"].line
	retries, ok := jobSpec.number("backoffLimit")
	switch {
	case !ok:
		retries = defaultBackoffLimit
	case retries >= maxAttempts:
		retries = maxAttempts - 1
		w.note(line, "backoffLimit is reduced to %d, which is the most that Carillon allows", retries)
	}
	total := w.seconds(jobSpec, "activeDeadlineSeconds", maxAttemptTimeout)
	each := cmp.Or(w.seconds(pod, "activeDeadlineSeconds", maxAttemptTimeout), total)
	if total > 0 {
		each = min(each, total)
	}
	job.AttemptTimeout = durationOf(each)
	job.Retry = &carillonv1.RetryPolicy{MaxAttempts: uint32(retries) + 1}
	if retries > 0 {
		job.Retry.FirstDelay, job.Retry.MaxDelay, job.Retry.MaxElapsed = durationOf(firstBackoff), durationOf(maxBackoff), durationOf(total)
	}
	pod.ignore("restartPolicy") // both of its values mean that a failure is retried
}

// seconds reads a time limit, or returns 0 if there is none.
func (w *yamlWalk) seconds(o *object, name string, most time.Duration) time.Duration {
	line := o.fields[name].line
	n, ok := o.number(name)
	if limit := int64(most / time.Second); ok && (n < 1 || n > limit) {
		w.note(line, "%s%s is not carried over: it must be 1 to %d", o.path, name, limit)
		return 0
	}
	return time.Duration(n) * time.Second
}

func durationOf(d time.Duration) *durationpb.Duration {
	if d == 0 {
		return nil
	}
	return durationpb.New(d)
}

// containerPayload is the payload of a converted CronJob.
type containerPayload struct {
	Image      string            `json:"image,omitempty"`
	Command    []string          `json:"command,omitempty"`
	Args       []string          `json:"args,omitempty"`
	Env        map[string]string `json:"env,omitempty"`
	WorkingDir string            `json:"workingDir,omitempty"`
}

// payloadOf describes the first container of a pod.
func (w *yamlWalk) payloadOf(pod *object) ([]byte, error) {
	containers := pod.list("containers")
	if len(containers) == 0 {
		return nil, fmt.Errorf("it has no %scontainers", pod.path)
	}
	for _, other := range containers[1:] {
		w.note(other.Line, "only the first container is carried over, not %.64q", w.object("container.", other).text("name"))
	}
	line, container := containers[0].Line, w.object("container.", containers[0])
	p := containerPayload{
		Image: container.text("image"), Command: container.texts("command"), Args: container.texts("args"),
		Env: w.envOf(container), WorkingDir: container.text("workingDir"),
	}
	if len(p.Command) == 0 {
		w.note(line, "the container has no command, so the worker must start the image %.128q to run its entrypoint", p.Image)
	}
	container.ignore("name", "imagePullPolicy", "terminationMessagePath", "terminationMessagePolicy")
	container.noteRest()
	var b bytes.Buffer
	encoder := json.NewEncoder(&b)
	encoder.SetEscapeHTML(false)
	if err := encoder.Encode(p); err != nil {
		return nil, fmt.Errorf("encode the payload: %w", err)
	}
	if variableReference.Match(b.Bytes()) {
		w.note(line, "references such as $(NAME) are copied as they are; Kubernetes would replace them with the variable's value")
	}
	w.noteSecretIn(line, strings.Join(p.Command, " ")+" "+strings.Join(p.Args, " "))
	return bytes.TrimSpace(b.Bytes()), nil
}

var variableReference = regexp.MustCompile(`\$\([A-Z_][A-Z0-9_]*\)`)

// envOf returns a container's variables, except for secrets and those whose value comes from elsewhere.
func (w *yamlWalk) envOf(container *object) map[string]string {
	env := map[string]string{}
	for _, item := range container.list("env") {
		o := w.object("container.env.", item)
		switch name, value := o.text("name"), o.text("value"); {
		case o.take("valueFrom") != nil:
			w.note(item.Line, "%.64s gets its value from the cluster and is not carried over; set it in the worker's environment", name)
		case isSecret(name, value):
			w.note(item.Line, "%.64s looks like a secret and is not copied; set it in the worker's environment", name)
		default:
			env[name] = value
			w.note(item.Line, "%.64s is copied into the payload, where everyone who may read the job can see it", name)
		}
	}
	return env
}
