package flags

import (
	"cmp"
	"errors"
	"regexp"
	"slices"
	"strings"

	"github.com/carillon-scheduler/carillon/cli/internal/exit"
	"github.com/carillon-scheduler/carillon/client"
)

// CommonFields maps the fields that many requests have to the flags that set them in every command. Other flags name their
// fields with Sets.
var CommonFields = map[string]string{
	"id": "id", "tenant": "tenant", "queue": "queue", "label": "label", "state": "state", "reason": "reason",
	"since": "since", "until": "until", "from": "from", "to": "to", "from_local": "from", "to_local": "to",
	"idempotency_key": "idempotency-key", "id_prefix": "prefix", "job_id": "job", "page_size": "limit",
	"filter.queue": "queue", "filter.job_id": "job", "filter.label": "label", "filter.id_prefix": "prefix",
}

// resources matches the prefix of a field path in requests that wrap a job, queue, tenant or rule.
var resources = regexp.MustCompile(`^(job|queue|tenant|rule)\.`)

// ForField returns the flag or argument that sets a request field, or "" if there is none. A nested field or list element
// belongs to the flag of its parent.
func ForField(field string, list []Flag, argsUsage string) string {
	path := resources.ReplaceAllString(field, "")
	if argument := strings.ToUpper(path); slices.Contains(strings.Fields(argsUsage), argument) || "["+argument+"]" == argsUsage {
		return argument
	}
	if strings.HasPrefix(path, "execution_ids[") && argsUsage == "[ID...]" {
		return "ID"
	}
	for path != "" {
		for _, f := range list {
			if slices.Contains(f.fields, path) || f.Name == CommonFields[path] {
				return Dashed(f.Name)
			}
		}
		path = path[:max(0, strings.LastIndexAny(path, ".["))]
	}
	return ""
}

// flaggedError is a server's validation error with field names replaced by flag names.
type flaggedError struct {
	error
	lines []string
}

func (e *flaggedError) Lines() []string { return slices.Clone(e.lines) }
func (e *flaggedError) Error() string   { return strings.Join(e.lines, "\n") }
func (e *flaggedError) Unwrap() error   { return e.error }

// InError replaces the field names in a validation error with the corresponding flags and arguments of a command.
func InError(err error, list []Flag, argsUsage string) error {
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
	lines := exit.Lines(err)
	for _, field := range fields {
		if flag := ForField(field, list, argsUsage); flag != "" {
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
