package sqljobs

import (
	"cmp"
	"errors"
	"fmt"
	"regexp"
	"strings"
	"time"
	"unicode/utf8"

	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/carillon-scheduler/carillon/internal/api/joboption"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// These limits hold for every server, whatever its settings. The tests of all SDKs compare them with a real one, using
// testdata/limits.json.
const (
	maxKeyBytes      = 128
	maxLabelKeyBytes = 63
	maxLabelBytes    = 256
	maxHeaderBytes   = 4096
	maxHeadersBytes  = 16 << 10
	maxPairs         = 64
	maxSteps         = 100
	maxAttempts      = 1000

	day  = 24 * time.Hour
	year = 365*day + 6*time.Hour
)

// The default and the largest value of a server's --max-payload-bytes.
const (
	defaultMaxPayload = 256 << 10
	largestMaxPayload = 1 << 20
)

// maxSequenceKeyBytes is the width of the sequence_key column.
const maxSequenceKeyBytes = 255

var namePattern = regexp.MustCompile(`^[A-Za-z0-9._:@+{}-]*$`)

// checkJob finds the reasons for which a server would refuse a job, while its producer can still roll back.
func checkJob(job *carillonv1.JobSpec, maxPayload int) error {
	return cmp.Or(
		checkPart(job, len(job.Payload), maxPayload), checkCombinations(job), checkSteps(job, maxPayload),
		checkName("id", job.Id), checkName("tenant", job.Tenant), checkPairs("labels", job.Labels, maxLabelKeyBytes, maxLabelBytes),
		checkText("fairness_key", job.FairnessKey, maxKeyBytes), checkText("sequence_key", job.SequenceKey, maxKeyBytes),
		checkText("unique_key", job.UniqueKey, maxKeyBytes), checkText("debounce_key", job.DebounceKey, maxKeyBytes),
		checkText("payload_ref", job.PayloadRef, 2<<10),
		checkDuration("catch_up_window", job.CatchUpWindow, time.Millisecond, year),
		checkDuration("debounce_max_wait", job.DebounceMaxWait, time.Second, year),
		checkDuration("schedule.delay", job.Schedule.GetDelay(), 0, 100*year),
		checkDuration("schedule.every.interval", job.Schedule.GetEvery().GetInterval(), time.Second, 100*year),
	)
}

func checkCombinations(job *carillonv1.JobSpec) error {
	isRecurring := job.Schedule.GetEvery() != nil || job.Schedule.GetCron() != nil
	isKeyed := job.UniqueKey != "" || job.DebounceKey != ""
	switch {
	case job.UniqueKey != "" && job.DebounceKey != "":
		return errors.New("unique_key and debounce_key cannot be used together")
	case isKeyed && (job.Id != "" || job.TagId || isRecurring):
		return errors.New("unique_key and debounce_key are only for one-shot jobs without an id or tag_id")
	case job.SequenceKey != "" && (isKeyed || job.TagId || isRecurring):
		return errors.New("sequence_key is only for one-shot jobs without unique_key, debounce_key or tag_id")
	case isKeyed && job.StartPaused:
		return errors.New("start_paused cannot be combined with unique_key or debounce_key")
	case job.DebounceMaxWait != nil && job.DebounceKey == "":
		return errors.New("debounce_max_wait needs a debounce_key")
	case job.SequenceOnFailure != 0 && job.SequenceKey == "":
		return errors.New("sequence_on_failure needs a sequence_key")
	case job.TagId && job.FairnessKey == "":
		return errors.New("tag_id needs a fairness_key")
	case job.RunTimeout != nil && len(job.Steps) == 0:
		return errors.New("run_timeout is only for a job with steps")
	case job.Overlap != 0 && !isRecurring:
		return errors.New("overlap is only for recurring jobs")
	case job.PayloadRef != "" && len(job.Payload) > 0:
		return errors.New("payload_ref cannot be combined with a payload")
	}
	return nil
}

// part is a job or a step.
type part interface {
	protoreflect.ProtoMessage
	GetQueue() string
	GetHeaders() map[string]string
	GetRetry() *carillonv1.RetryPolicy
}

func checkPart(p part, payloadBytes, maxPayload int) error {
	if payloadBytes > maxPayload {
		return fmt.Errorf("payload has %d bytes; at most %d are allowed; store the data elsewhere and pass its id, "+
			"or pass the server's --max-payload-bytes to WithMaxPayloadBytes", payloadBytes, maxPayload)
	}
	retry := p.GetRetry()
	return cmp.Or(
		checkName("queue", p.GetQueue()), checkHeaders(p.GetHeaders()), checkOptions(p.ProtoReflect()),
		checkNumber("retry.max_attempts", retry.GetMaxAttempts(), 1, maxAttempts),
		checkNumber("retry.max_lost", retry.GetMaxLost(), 1, 20),
		checkNumber("retry.factor_thousandths", retry.GetFactorThousandths(), 1000, 10_000),
		checkNumber("retry.jitter_thousandths", retry.GetJitterThousandths(), 0, 1000),
		checkDuration("retry.first_delay", retry.GetFirstDelay(), 0, day),
		checkDuration("retry.max_delay", retry.GetMaxDelay(), 0, 7*day),
		checkDuration("retry.max_elapsed", retry.GetMaxElapsed(), time.Second, year),
	)
}

// checkOptions checks the options of a job or a step against their declared ranges.
func checkOptions(m protoreflect.Message) (err error) {
	fields := m.Descriptor().Fields()
	for _, o := range joboption.All {
		switch field := fields.ByName(protoreflect.Name(o.Name)); {
		case err != nil || field == nil || !m.Has(field):
		case o.Duration.IsSet():
			err = checkDuration(o.Name, m.Get(field).Message().Interface().(*durationpb.Duration), o.Duration.Min, o.Duration.Max)
		case o.Number.IsSet():
			err = checkNumber(o.Name, uint32(m.Get(field).Uint()), o.Number.Min, o.Number.Max)
		}
	}
	return err
}

func checkHeaders(headers map[string]string) error {
	total := 0
	for key, value := range headers {
		total += len(key) + len(value)
	}
	return cmp.Or(checkPairs("headers", headers, maxKeyBytes, maxHeaderBytes), checkSize("headers", total, maxHeadersBytes))
}

func checkPairs(field string, pairs map[string]string, maxKey, maxValue int) error {
	if len(pairs) > maxPairs {
		return fmt.Errorf("%s may have at most %d entries", field, maxPairs)
	}
	for key, value := range pairs {
		if key == "" || field == "labels" && strings.Contains(key, "=") {
			return fmt.Errorf("%s cannot have the key %.140q", field, key)
		}
		if err := cmp.Or(checkText("has a key that", key, maxKey), checkText("has a value that", value, maxValue)); err != nil {
			return fmt.Errorf("%s[%.140q] %w", field, key, err)
		}
	}
	return nil
}

func checkText(field, text string, limit int) error {
	if !utf8.ValidString(text) || strings.ContainsRune(text, 0) {
		return fmt.Errorf("%s must be valid UTF-8 without NUL characters", field)
	}
	return checkSize(field, len(text), limit)
}

func checkName(field, name string) error {
	if !namePattern.MatchString(name) {
		return fmt.Errorf("%s is %.140q; only letters, digits and ._:@+{}- are allowed", field, name)
	}
	return checkSize(field, len(name), maxKeyBytes)
}

func checkIdempotencyKey(key string) error {
	if len(key) > maxKeyBytes || strings.ContainsFunc(key, func(r rune) bool { return r < ' ' || r > '~' }) {
		return fmt.Errorf("idempotency_key must be at most %d printable ASCII characters", maxKeyBytes)
	}
	return nil
}

func checkSequenceKey(key string) error {
	if key == "" {
		return errors.New("sequence_key must be at least one byte long")
	}
	return checkText("sequence_key", key, maxSequenceKeyBytes)
}

func checkSize(field string, size, limit int) error {
	if size > limit {
		return fmt.Errorf("%s has %d bytes; at most %d are allowed", field, size, limit)
	}
	return nil
}

// checkNumber accepts 0, which selects the default.
func checkNumber(field string, n, least, most uint32) error {
	if n != 0 && (n < least || n > most) {
		return fmt.Errorf("%s is %d; it must be %d to %d", field, n, least, most)
	}
	return nil
}

func checkDuration(field string, given *durationpb.Duration, least, most time.Duration) error {
	if d := given.AsDuration(); given != nil && (d < least || d > most) {
		return fmt.Errorf("%s is %s; it must be %s to %s", field, d, least, most)
	}
	return nil
}
