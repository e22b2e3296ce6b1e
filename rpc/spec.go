package rpc

import (
	"cmp"
	"slices"
	"strings"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// defaultName is the tenant and the queue of a job that names none.
const defaultName = "default"

// immediately is the schedule of a job that has none. It must not be modified.
var immediately = &carillonv1.Schedule{When: &carillonv1.Schedule_Delay{Delay: &durationpb.Duration{}}}

// jobSpec is jobDefinition for a call other than a create, which must not have the fields that derive an id.
func (s *jobService) jobSpec(v *violations, spec *carillonv1.JobSpec, nowMS int64) *storagev1.CreateJob {
	v.refuseCreateOptions(spec)
	return s.jobDefinition(v, spec, nowMS)
}

// jobDefinition validates a job and translates it, with defaults filled in. The id is set as given; the hash is not set yet.
func (s *jobService) jobDefinition(v *violations, spec *carillonv1.JobSpec, nowMS int64) *storagev1.CreateJob {
	if spec == nil {
		v.add("job", "is required")
		return nil
	}
	v.optionalName("job.id", spec.Id)
	if (spec.Id == "." || spec.Id == "..") && !spec.TagId {
		v.warn("dot_id", "the id %q is a special path segment in URLs, so browsers and most HTTP clients cannot address the job over "+
			"REST; use another id, or manage the job with the CLI or a client library", spec.Id)
	}
	v.optionalName("job.tenant", spec.Tenant)
	v.optionalName("job.queue", spec.Queue)
	payload := v.data("job.payload", spec.Payload, spec.PayloadText, spec.PayloadJson)
	when := v.schedule(s.eval.calendar, cmp.Or(spec.Schedule, immediately), nowMS)
	c := storeJobFields(v, spec)
	c.Tenant, c.JobId, c.Schedule = cmp.Or(spec.Tenant, defaultName), spec.Id, when
	c.Template.Queue, c.Template.Payload = cmp.Or(spec.Queue, defaultName), payload
	v.warnOfMonitoredOneShot(c)
	s.payload(v, payload, spec.ContentType, spec.PayloadRef)
	return c
}

// payload checks a payload and what describes it.
func (s *jobService) payload(v *violations, payload []byte, contentType, ref string) {
	v.size("job.payload", len(payload), s.maxPayload)
	v.printable("job.content_type", contentType, maxContentTypeBytes)
	v.text("job.payload_ref", ref, maxPayloadRefBytes)
	if len(payload) > 0 && ref != "" {
		v.add("job.payload_ref", "cannot be combined with payload; set only one of them")
	}
}

// priority translates a priority; unset is the middle.
func (v *violations) priority(p *uint32) uint32 {
	if p == nil {
		return defaultPriority
	}
	if *p > maxPriority {
		v.add("job.priority", "is %d; it must be 0 to %d", *p, maxPriority)
	}
	return *p
}

// positive is like duration, for fields where unset means no limit and a set value must be greater than 0.
func (v *violations) positive(field string, d *durationpb.Duration, high time.Duration) int64 {
	if d == nil {
		return 0
	}
	return v.duration(field, d, 0, time.Millisecond, high)
}

// labels checks and sorts labels.
func (v *violations) labels(field string, labels map[string]string) []*storagev1.KeyValue {
	if len(labels) > maxLabels {
		v.add(field, "has %d entries; at most %d are allowed", len(labels), maxLabels)
		return nil
	}
	out := sortedPairs(labels)
	for _, kv := range out {
		v.pair(field, kv, maxLabelKeyBytes, maxLabelValueBytes)
		if strings.Contains(kv.Key, "=") {
			v.add(field, "has key %q; a label key must not contain \"=\"", kv.Key)
		}
	}
	return out
}

// headers checks and sorts headers.
func (v *violations) headers(headers map[string]string) []*storagev1.KeyValue {
	if len(headers) > maxHeaders {
		v.add("job.headers", "has %d entries; at most %d are allowed", len(headers), maxHeaders)
		return nil
	}
	out, total := sortedPairs(headers), 0
	for _, kv := range out {
		v.pair("job.headers", kv, maxHeaderKeyBytes, maxHeaderValueBytes)
		total += len(kv.Key) + len(kv.Value)
	}
	if total > maxHeadersBytes {
		v.add("job.headers", "total %d bytes; at most %d are allowed", total, maxHeadersBytes)
	}
	return out
}

// pair checks one label or header; its field is named as an element of the map.
func (v *violations) pair(field string, kv *storagev1.KeyValue, maxKey, maxValue int) {
	var inner violations
	if kv.Key == "" {
		inner.add("", "is empty")
	}
	if inner.text("", kv.Key, maxKey); len(inner.list) > 0 {
		v.add(field, "has key %q, which %s", kv.Key[:min(len(kv.Key), maxKey)], inner.list[0].Description)
		return
	}
	if inner.text("", kv.Value, maxValue); len(inner.list) > 0 {
		v.add(field+"["+kv.Key+"]", "%s", inner.list[0].Description)
	}
}

// sortedPairs converts a map to its stored form, a list sorted by key.
func sortedPairs(m map[string]string) []*storagev1.KeyValue {
	if len(m) == 0 {
		return nil
	}
	pairs := make([]storagev1.KeyValue, 0, len(m))
	out := make([]*storagev1.KeyValue, 0, len(m))
	for key, value := range m {
		pairs = append(pairs, storagev1.KeyValue{Key: key, Value: value})
		out = append(out, &pairs[len(pairs)-1])
	}
	slices.SortFunc(out, func(a, b *storagev1.KeyValue) int { return strings.Compare(a.Key, b.Key) })
	return out
}
