package cli

import (
	"cmp"
	"errors"
	"regexp"
	"slices"
	"strings"

	"github.com/urfave/cli/v2"

	"github.com/carillon-scheduler/carillon/client"
)

// fieldFlags maps request fields to the flags that set them. Where several flags are listed, a command has only one of them. A
// nested field or list element belongs to the flag of its parent.
var fieldFlags = map[string]string{
	"schedule.at": "at", "schedule.delay": "in", "schedule.spread": "spread", "schedule.max_fires_per_day": "max-fires-per-day",
	"schedule.every": "every", "schedule.every.anchor": "anchor", "schedule.every.start": "start", "schedule.every.end": "end",
	"schedule.every.max_runs": "max-runs",
	"schedule.cron":           "cron", "schedule.cron.zone": "zone", "schedule.cron.gap": "gap", "schedule.cron.repeat": "repeat",
	"schedule.cron.exclude.dates": "exclude-date", "schedule.cron.exclude.weekdays": "exclude-weekdays",
	"schedule.cron.exclude.lines": "exclude-cron", "schedule.cron.start": "start", "schedule.cron.end": "end",
	"schedule.cron.max_runs": "max-runs",
	"overlap":                "overlap", "catch_up": "catch-up", "catch_up_window": "catch-up-window", "catch_up_per_minute": "catch-up-per-minute",
	"pause_after_failures": "pause-after-failures", "start_deadline": "start-deadline",
	"queue": "queue", "payload": "payload", "payload_ref": "payload-ref", "content_type": "content-type", "headers": "header",
	"labels": "label", "label": "label", "priority": "priority", "fairness_key": "fairness-key", "retention": "retention",
	"dead_retention": "dead-retention", "lease": "lease",
	"retry.max_attempts": "max-attempts", "retry.max_lost": "max-lost", "retry.first_delay": "retry-delay", "retry.factor_thousandths": "retry-factor",
	"retry.max_delay": "retry-max-delay", "retry.jitter_thousandths": "retry-jitter",
	"id": "id", "tenant": "tenant", "idempotency_key": "idempotency-key", "expected_version": "expected-version",
	"pause_reason": "reason", "reason": "reason", "paused_by": "by", "requested_by": "by", "to_queue": "to-queue", "pause_until": "until", "until": "until", "resume_rule": "resume rule",
	"after": "after", "count": "n", "from": "from", "to": "to", "from_local": "from", "to_local": "to", "backfill_id": "id",
	"max_occurrences": "max", "state": "state", "id_prefix": "prefix", "kind": "kind", "job_id": "job", "page_size": "limit",
	"filter.queue": "queue", "filter.job_id": "job", "filter.dead_before": "before", "filter.error_contains": "error-contains",
	"dead_before": "before", "error_contains": "error-contains",
	"request_id": "request-id", "priority_shares.weights": "weights", "priority_shares.floor_percent": "floor", "weight": "weight",
	"concurrency": "concurrency", "start_rate.starts": "rate", "start_rate.per": "rate", "key_concurrency": "key-concurrency",
	"key_start_rate.starts": "key-rate", "key_start_rate.per": "key-rate",
	"max_pending_jobs": "max-pending", "max_ready_executions": "max-ready", "max_stored_bytes": "max-stored",
	"attempt_timeout": "attempt-timeout", "retry.max_elapsed": "retry-max-elapsed", "strict_overlap": "strict-overlap",
	"unique_key": "unique-key", "debounce_key": "debounce-key", "tag_id": "tag-id", "schedule.cron.dialect": "cron-dialect",
	"payload_json": "payload-json", "filter.label": "label", "filter.id_prefix": "prefix", "filter.all": "all", "since": "since",
	"queues": "queue", "weights": "queue", "worker": "name", "horizon": "horizon", "bucket_width": "bucket", "max_staleness": "max-staleness",
}

// resources matches the prefix of a field path in requests that wrap a job, queue, tenant or rule.
var resources = regexp.MustCompile(`^(job|queue|tenant|rule)\.`)

// flagOf returns the flag or argument of c that sets a request field, or "" if there is none.
func flagOf(c *cli.Command, field string) string {
	path := resources.ReplaceAllString(field, "")
	if argument := strings.ToUpper(path); argument == c.ArgsUsage || "["+argument+"]" == c.ArgsUsage {
		return argument
	}
	if strings.HasPrefix(path, "execution_ids[") && c.ArgsUsage == "[ID...]" {
		return "ID"
	}
	for path != "" {
		for _, flag := range strings.Fields(fieldFlags[path]) {
			if hasFlag(c, flag) {
				return dashed(flag)
			}
		}
		path = path[:max(0, strings.LastIndexAny(path, ".["))]
	}
	return ""
}

func hasFlag(c *cli.Command, name string) bool {
	return slices.ContainsFunc(c.Flags, func(f cli.Flag) bool { return slices.Contains(f.Names(), name) })
}

// flaggedError is a server's validation error with field names replaced by flag names.
type flaggedError struct {
	error
	lines []string
}

func (e *flaggedError) Lines() []string { return slices.Clone(e.lines) }
func (e *flaggedError) Error() string   { return strings.Join(e.lines, "\n") }
func (e *flaggedError) Unwrap() error   { return e.error }

// withFlagNames replaces the field names in a validation error with the corresponding flags of c.
func withFlagNames(c *cli.Command, err error) error {
	var failed *client.Error
	if !errors.As(err, &failed) || len(failed.Violations) == 0 {
		return err
	}
	fields := make([]string, 0, len(failed.Violations))
	for _, v := range failed.Violations {
		fields = append(fields, v.Field)
	}
	// Replace longer names first, because one name may be a prefix of another.
	slices.SortFunc(fields, func(a, b string) int { return cmp.Compare(len(b), len(a)) })
	lines := errorLines(err)
	for _, field := range fields {
		if flag := flagOf(c, field); flag != "" {
			for i := range lines {
				lines[i] = replaceField(lines[i], field, flag)
			}
		}
	}
	return &flaggedError{err, lines}
}

// replaceField replaces field with flag where it begins the message or one of its violations.
func replaceField(text, field, flag string) string {
	whole := regexp.MustCompile(`(^|: |; )` + regexp.QuoteMeta(field) + `([ :]|$)`)
	return whole.ReplaceAllString(text, "${1}"+flag+"${2}")
}
