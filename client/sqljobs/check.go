package sqljobs

import (
	"cmp"
	"errors"
	"fmt"
	"regexp"
	"strings"
	"time"
	"unicode/utf8"

	"github.com/carillon-scheduler/carillon/client"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// These limits hold for every server, whatever its settings. A test compares them with a real one.
const (
	maxKeyBytes      = 128
	maxLabelKeyBytes = 63
	maxLabelBytes    = 256
	maxHeaderBytes   = 4096
	maxHeadersBytes  = 16 << 10
	maxPairs         = 64
	maxSteps         = 100
	maxPriority      = 9
	maxAttempts      = 1000
)

// The default and the largest value of a server's --max-payload-bytes.
const (
	defaultMaxPayload = 256 << 10
	largestMaxPayload = 1 << 20
)

// maxSequenceKeyBytes is the width of the sequence_key column.
const maxSequenceKeyBytes = 255

var namePattern = regexp.MustCompile(`^[A-Za-z0-9._:@+{}-]*$`)

// checkJob finds the common mistakes in a job while its producer can still roll back.
func checkJob(job client.Job) error {
	isKeyed := job.UniqueKey != "" || job.DebounceKey != ""
	switch {
	case !job.CreateBefore.IsZero():
		return errors.New("create_before cannot be used, because the relay sets it")
	case job.Priority != nil && *job.Priority > maxPriority:
		return fmt.Errorf("priority is %d; at most %d is allowed", *job.Priority, maxPriority)
	case job.Retry.GetMaxAttempts() > maxAttempts:
		return fmt.Errorf("retry.max_attempts is %d; at most %d is allowed", job.Retry.GetMaxAttempts(), maxAttempts)
	case len(job.Labels) > maxPairs || len(job.Headers) > maxPairs:
		return fmt.Errorf("labels and headers may each have at most %d entries", maxPairs)
	case len(job.Steps) > maxSteps:
		return errTooManySteps
	case job.RunTimeout != 0 && len(job.Steps) == 0:
		return errors.New("run_timeout is only for a job with steps")
	case job.UniqueKey != "" && job.DebounceKey != "":
		return errors.New("unique_key and debounce_key cannot be used together")
	case isKeyed && (job.ID != "" || job.Schedule.GetEvery() != nil || job.Schedule.GetCron() != nil):
		return errors.New("unique_key and debounce_key are only for one-shot jobs without an id")
	}
	return cmp.Or(
		checkName("id", job.ID), checkName("tenant", job.Tenant), checkName("queue", job.Queue),
		checkIdempotencyKey(job.IdempotencyKey),
		checkSize("fairness_key", len(job.FairnessKey), maxKeyBytes), checkPairs("labels", job.Labels, maxLabelKeyBytes, maxLabelBytes),
		checkSize("unique_key", len(job.UniqueKey), maxKeyBytes), checkSize("debounce_key", len(job.DebounceKey), maxKeyBytes),
		checkDuration("lease", job.Lease, time.Second), checkDuration("attempt_timeout", job.AttemptTimeout, time.Second),
		checkDuration("retention", job.Retention, time.Minute), checkDuration("run_timeout", job.RunTimeout, time.Second),
		checkDuration("cleanup_timeout", job.CleanupTimeout, time.Second),
		checkDuration("schedule.every.interval", job.Schedule.GetEvery().GetInterval().AsDuration(), time.Second),
	)
}

// checkPayloads checks the payloads of a job and its steps, and returns the size of the largest.
func checkPayloads(spec *carillonv1.JobSpec, limit int) (largest int, err error) {
	largest = len(spec.Payload)
	total := largest
	err = checkSize("payload", largest, limit)
	for i, step := range spec.Steps {
		size := len(step.GetPayload()) + len(step.GetPayloadText()) + len(step.GetPayloadJson())
		largest, total = max(largest, size), total+size
		err = cmp.Or(err, checkSize(fmt.Sprintf("steps[%d].payload", i), size, limit))
	}
	return largest, cmp.Or(err, checkSize("payload, with those of the steps,", total, largestMaxPayload))
}

func checkHeaders(headers map[string]string) error {
	total := 0
	for key, value := range headers {
		total += len(key) + len(value)
	}
	return cmp.Or(checkPairs("headers", headers, maxKeyBytes, maxHeaderBytes), checkSize("headers", total, maxHeadersBytes))
}

func checkPairs(field string, pairs map[string]string, maxKey, maxValue int) error {
	for key, value := range pairs {
		if len(key) > maxKey || len(value) > maxValue {
			return fmt.Errorf("%s[%.140q] is too long; a key may have %d bytes, and a value %d", field, key, maxKey, maxValue)
		}
	}
	return nil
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

// checkSequence checks a job's own sequence key. rowKey is the argument of EnqueueInSequence, or empty.
func checkSequence(job client.Job, rowKey string) error {
	switch {
	case job.SequenceKey == "":
		return nil
	case rowKey != "" && rowKey != job.SequenceKey:
		return errors.New("the job's sequence_key differs from the key of EnqueueInSequence; use Enqueue, which orders rows by the job's key")
	case job.UniqueKey != "" || job.DebounceKey != "" || job.TagID || job.Schedule.GetEvery() != nil || job.Schedule.GetCron() != nil:
		return errors.New("sequence_key is only for one-shot jobs without unique_key, debounce_key or tag_id")
	}
	return cmp.Or(checkSize("sequence_key", len(job.SequenceKey), maxKeyBytes), checkSequenceKey(job.SequenceKey))
}

func checkSequenceKey(key string) error {
	if key == "" || !utf8.ValidString(key) || strings.ContainsRune(key, 0) {
		return errors.New("sequence_key must be valid UTF-8 without NUL characters, and not empty")
	}
	return checkSize("sequence_key", len(key), maxSequenceKeyBytes)
}

func checkSize(field string, size, limit int) error {
	if size > limit {
		return fmt.Errorf("%s has %d bytes; at most %d are allowed", field, size, limit)
	}
	return nil
}

// checkDuration accepts 0, which selects the default.
func checkDuration(field string, d, least time.Duration) error {
	if d != 0 && d < least {
		return fmt.Errorf("%s is %s; it must be at least %s", field, d, least)
	}
	return nil
}
