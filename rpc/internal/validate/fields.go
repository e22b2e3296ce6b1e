package validate

import (
	"bytes"
	"encoding/json"
	"slices"
	"strings"
	"time"
	"unicode/utf8"

	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/carillon-scheduler/carillon/fsm/keys"
	"github.com/carillon-scheduler/carillon/internal/api/joboption"
	"github.com/carillon-scheduler/carillon/internal/base/truncate"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
	"github.com/carillon-scheduler/carillon/rpc/internal/limits"
)

// TimeBound returns one end of a range of times in milliseconds, rounded up, or unset if t is nil.
func (v *Violations) TimeBound(field string, t *timestamppb.Timestamp, unset int64) int64 {
	if t == nil {
		return unset
	}
	if t.CheckValid() != nil {
		v.Add(field, "is not a valid timestamp")
		return unset
	}
	return t.Seconds*1000 + (int64(t.Nanos)+999_999)/1_000_000
}

// Batch checks the number of a batch's items.
func (v *Violations) Batch(n int) {
	if n < 1 || n > limits.MaxBatchItems {
		v.Add("items", "has %d items; 1 to %d are allowed", n, limits.MaxBatchItems)
	}
}

func IsName(name string) bool {
	var v Violations
	if name != "" {
		v.Name("", name)
	}
	return name != "" && len(v.List) == 0
}

// JobRef names a job.
type JobRef struct{ Tenant, ID string }

// Job checks a job's id and tenant.
func (v *Violations) Job(id, tenant string) JobRef {
	v.Name("id", id)
	v.OptionalName("tenant", tenant)
	if tenant == "" {
		tenant = limits.DefaultName
	}
	return JobRef{Tenant: tenant, ID: id}
}

func (r JobRef) Key() keys.JobRef { return keys.JobRef{Tenant: r.Tenant, JobID: r.ID} }

// LabelFilters validates and translates filters of the form "key=value", or "key" for any value.
func (v *Violations) LabelFilters(field string, labels []string) (filters []*storagev1.LabelSelector) {
	if len(labels) > limits.MaxLabelFilters {
		v.Add(field, "has %d filters; at most %d are allowed", len(labels), limits.MaxLabelFilters)
	}
	for _, label := range labels {
		key, value, hasValue := strings.Cut(label, "=")
		v.Pair(field, &storagev1.KeyValue{Key: key, Value: value}, limits.MaxLabelKeyBytes, limits.MaxLabelValueBytes)
		filters = append(filters, &storagev1.LabelSelector{Key: key, Value: value, AnyValue: !hasValue})
	}
	return filters
}

// Pause validates and translates the author, end time and resume policy of a queue, tenant or rule pause.
func (v *Violations) Pause(
	prefix, by, untilField string, until *timestamppb.Timestamp, rule carillonv1.CatchUp, nowMS int64,
) *storagev1.Pause {
	v.Text(prefix+"paused_by", by, limits.MaxByBytes)
	p := &storagev1.Pause{By: by, UntilMs: v.Instant(untilField, until, nowMS), Resume: storagev1.CatchUp(rule)}
	if p.UntilMs != 0 && p.UntilMs <= nowMS {
		v.Add(untilField, "is %s, which is in the past", until.AsTime().Format(time.RFC3339))
	}
	return p
}

// Payloads and results are stored as bytes. Callers can also send and receive them as text or as JSON, in fields whose names end
// in _text and _json.

// Data returns the bytes of a payload or result that is given in one of its three forms. field is the path of the bytes form.
// JSON is stored without insignificant white space, so that its layout does not make a retry a different request.
func (v *Violations) Data(field string, raw []byte, text, jsonText *string) []byte {
	switch {
	case text == nil && jsonText == nil:
		return raw
	case len(raw) > 0 || text != nil && jsonText != nil:
		name := field[strings.LastIndexByte(field, '.')+1:]
		v.Add(field, "is given in more than one form; set only one of %[1]s, %[1]s_text and %[1]s_json", name)
		return nil
	case text != nil:
		if !utf8.ValidString(*text) {
			v.Add(field+"_text", "is not valid UTF-8")
		}
		return append([]byte{}, *text...)
	}
	var compact bytes.Buffer
	if !utf8.ValidString(*jsonText) {
		v.Add(field+"_json", "is not valid UTF-8")
	} else if err := json.Compact(&compact, []byte(*jsonText)); err != nil {
		v.Add(field+"_json", "is not valid JSON: %v", err)
	}
	return compact.Bytes()
}

const DefaultResultWait = 30 * time.Second

// ResultWait checks how long a call may wait for a result.
func (v *Violations) ResultWait(wait *durationpb.Duration, def time.Duration) time.Duration {
	return time.Duration(v.Duration("wait", wait, def, 0, limits.MaxWait)) * time.Millisecond
}

// Positive is like duration, for fields where unset means no limit and a set value must be greater than 0.
func (v *Violations) Positive(field string, d *durationpb.Duration, high time.Duration) int64 {
	if d == nil {
		return 0
	}
	return v.Duration(field, d, 0, time.Millisecond, high)
}

// DurationOption checks an option of a job against its declared range. It returns milliseconds, or 0 if d is unset.
func (v *Violations) DurationOption(o *joboption.Option, d *durationpb.Duration) int64 {
	if d == nil {
		return 0
	}
	return v.Duration("job."+o.Name, d, 0, o.Duration.Min, o.Duration.Max)
}

// NumberOption is DurationOption for a number, which is unset if it is 0. It returns n.
func (v *Violations) NumberOption(o *joboption.Option, n uint32) uint32 {
	if n != 0 && (n < o.Number.Min || n > o.Number.Max) {
		v.Add("job."+o.Name, "is %d; it must be %d to %d", n, o.Number.Min, o.Number.Max)
	}
	return n
}

// Labels checks and sorts labels.
func (v *Violations) Labels(field string, labels map[string]string) []*storagev1.KeyValue {
	if len(labels) > limits.MaxLabels {
		v.Add(field, "has %d entries; at most %d are allowed", len(labels), limits.MaxLabels)
		return nil
	}
	out := SortedPairs(labels)
	for _, kv := range out {
		v.Pair(field, kv, limits.MaxLabelKeyBytes, limits.MaxLabelValueBytes)
		if strings.Contains(kv.Key, "=") {
			v.Add(field, "has key %q; a label key must not contain \"=\"", kv.Key)
		}
	}
	return out
}

// Pair checks one label or header; its field is named as an element of the map.
func (v *Violations) Pair(field string, kv *storagev1.KeyValue, maxKey, maxValue int) {
	var inner Violations
	if kv.Key == "" {
		inner.Add("", "is empty")
	}
	if inner.Text("", kv.Key, maxKey); len(inner.List) > 0 {
		v.Add(field, "has key %q, which %s", truncate.First([]byte(kv.Key), maxKey), inner.List[0].Description)
		return
	}
	if inner.Text("", kv.Value, maxValue); len(inner.List) > 0 {
		v.Add(field+"["+kv.Key+"]", "%s", inner.List[0].Description)
	}
}

// SortedPairs converts a map to its stored form, a list sorted by key.
func SortedPairs(m map[string]string) []*storagev1.KeyValue {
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

// Execution checks an execution id.
func (v *Violations) Execution(field, id string) keys.Identity {
	switch {
	case id == "":
		v.Add(field, "is required")
		return keys.Identity{}
	case len(id) > limits.MaxExecutionIDBytes:
		v.Add(field, "has %d characters; at most %d are allowed", len(id), limits.MaxExecutionIDBytes)
		return keys.Identity{}
	}
	identity, err := keys.ParseExecutionID(id)
	var names Violations
	names.Name("", identity.Tenant)
	names.Name("", identity.JobID)
	if names.OptionalName("", identity.Discriminator); err != nil || len(names.List) > 0 {
		v.Add(field, "is %q; it must be an execution id, such as default~report~1~s~1767225600000", id)
	}
	return identity
}
