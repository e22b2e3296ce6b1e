package convert

import (
	"bytes"
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"math"
	"strconv"
	"strings"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/carillon-scheduler/carillon/internal/api/taskname"
	"github.com/carillon-scheduler/carillon/internal/text/userinput"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// jobOfRow converts a row of a table.
func (c *conversion) jobOfRow(line int, r row) (job *carillonv1.JobSpec, err error) {
	job = &carillonv1.JobSpec{Tenant: r[columnTenant], Queue: cmp.Or(r[columnQueue], c.Queue)}
	if job.Schedule, err = c.scheduleOfRow(line, r); err != nil {
		return nil, err
	}
	if err := cmp.Or(r.setPayload(job), r.setLimits(job), r.setOverlap(job), r.setLabels(job)); err != nil {
		return nil, err
	}
	c.noteSecretIn(line, string(job.Payload))
	job.Id = c.idOfRow(line, r, job)
	if r[columnID] != "" && r[columnName] != "" {
		c.noteOnce(line, "the name of a row that has an id is not carried over")
	}
	suspended, err := r.isSuspended()
	if suspended && err == nil {
		err = c.suspend(line, job)
	}
	return job, err
}

func (c *conversion) idOfRow(line int, r row, job *carillonv1.JobSpec) string {
	given := cmp.Or(r[columnID], r[columnName])
	switch {
	case given == "":
		c.noteOnce(line, "a row without an id gets one that is derived from its queue, schedule and payload; add an id column if these may change")
		identity := strings.Join([]string{r[columnQueue], r[columnCron], r[columnEvery], r[columnAt], r[columnTime], string(job.Payload)}, "\n")
		return c.unusedID(line, job.Tenant, derivedID(cmp.Or(programOf(r[columnCommand]), r[columnQueue]), identity))
	case CheckName(given) != nil:
		id := derivedID(given, given)
		c.note(line, "%.64q is not a valid id, so the job is called %s", given, id)
		return id
	}
	return given
}

func (c *conversion) scheduleOfRow(line int, r row) (s *carillonv1.Schedule, err error) {
	// An apostrophe keeps a spreadsheet from reading a cell as a formula.
	expression := strings.Join(strings.Fields(strings.Trim(r[columnCron], "'")), " ")
	at := strings.TrimSpace(r[columnAt] + " " + r[columnTime])
	switch countSet(expression, r[columnEvery], at) {
	case 0:
		return nil, errors.New("the row has no schedule; fill in one of cron, every and at")
	case 1:
	default:
		return nil, errors.New("the row has more than one schedule; fill in only one of cron, every and at")
	}
	switch {
	case at != "":
		return c.oneShot(line, r, at)
	case expression != "":
		s, err = c.schedule(line, expression, c.Dialect, r[columnZone])
	default:
		var interval time.Duration
		if interval, err = r.duration(columnEvery); err == nil {
			s, err = every(interval)
		}
	}
	if err != nil {
		return nil, err
	}
	return s, c.setBounds(s, r)
}

func countSet(texts ...string) (n int) {
	for _, text := range texts {
		if text != "" {
			n++
		}
	}
	return n
}

func (c *conversion) oneShot(line int, r row, text string) (*carillonv1.Schedule, error) {
	if r[columnStart] != "" || r[columnEnd] != "" || r[columnOverlap] != "" {
		return nil, errors.New("start, end and overlap apply only to rows with cron or every")
	}
	parse := userinput.ParseTime
	if r[columnZone] != "" {
		parse = userinput.ParseAt // an offset must not contradict the row's own zone
	}
	at, err := parseTime(text, cmp.Or(r[columnZone], c.Zone), parse)
	if err != nil {
		return nil, fmt.Errorf("at: %w", err)
	}
	if at.Before(c.Now) {
		c.note(line, "%s is in the past, so the job runs as soon as it is applied", at.UTC().Format(time.RFC3339))
	}
	return &carillonv1.Schedule{When: &carillonv1.Schedule_At{At: timestamppb.New(at)}}, nil
}

// setBounds sets the start and end of a recurring schedule. An end without a time of day includes that day.
func (c *conversion) setBounds(s *carillonv1.Schedule, r row) error {
	var bounds [2]*timestamppb.Timestamp
	for i, name := range []column{columnStart, columnEnd} {
		text := r[name]
		if text == "" {
			continue
		}
		if name == columnEnd && dateOnly.MatchString(withMonthNumber(text)) {
			text += " 23:59:59"
		}
		at, err := parseTime(text, cmp.Or(r[columnZone], c.Zone), userinput.ParseTime)
		if err != nil {
			return fmt.Errorf("%s: %w", name, err)
		}
		bounds[i] = timestamppb.New(at)
	}
	start, end := bounds[0], bounds[1]
	if end != nil && (end.AsTime().Before(c.Now) || end.AsTime().Before(start.AsTime())) {
		return errors.New("its end is in the past or before its start, so it would never run")
	}
	if e := s.GetEvery(); e != nil {
		e.Start, e.End = start, end
	} else {
		s.GetCron().Start, s.GetCron().End = start, end
	}
	return nil
}

func (r row) setPayload(job *carillonv1.JobSpec) error {
	switch {
	case countSet(r[columnPayload], r[columnPayloadJSON], r[columnCommand]) > 1:
		return errors.New("the row has more than one payload; fill in only one of payload, payload json and command")
	case r[columnPayloadJSON] != "":
		var b bytes.Buffer
		if err := json.Compact(&b, []byte(r[columnPayloadJSON])); err != nil {
			return fmt.Errorf("payload json is not valid JSON: %v", err)
		}
		job.Payload, job.ContentType = b.Bytes(), "application/json"
	case r[columnCommand] != "":
		job.Payload, job.ContentType, job.Queue = []byte(r[columnCommand]), taskname.ScriptType, cmp.Or(job.Queue, crontabQueue)
	default:
		job.Payload = []byte(r[columnPayload])
	}
	return nil
}

// setLimits sets the priority, the number of attempts and their timeout.
func (r row) setLimits(job *carillonv1.JobSpec) error {
	priority, priorityErr := r.number(columnPriority, 0, maxPriority)
	attempts, attemptsErr := r.number(columnAttempts, 1, maxAttempts)
	retries, retriesErr := r.number(columnRetries, 0, maxAttempts-1)
	timeout, timeoutErr := r.duration(columnTimeout)
	if err := cmp.Or(priorityErr, attemptsErr, retriesErr, timeoutErr); err != nil {
		return err
	}
	job.Priority = priority
	switch {
	case attempts != nil && retries != nil:
		return errors.New("fill in only one of max attempts and retries")
	case attempts != nil:
		job.Retry = &carillonv1.RetryPolicy{MaxAttempts: *attempts}
	case retries != nil:
		job.Retry = &carillonv1.RetryPolicy{MaxAttempts: *retries + 1}
	}
	if r[columnTimeout] != "" {
		if timeout < time.Second || timeout > maxAttemptTimeout {
			return fmt.Errorf("timeout is %s; it must be 1s to 30d", timeout)
		}
		job.AttemptTimeout = durationpb.New(timeout)
	}
	return nil
}

// number reads a whole number, or returns nil if the cell is empty.
func (r row) number(name column, least, most float64) (*uint32, error) {
	if r[name] == "" {
		return nil, nil
	}
	// A spreadsheet may format 3 as 3.0 or 3E+00. In some countries 1.000 is a thousand, so that is not accepted.
	n, err := strconv.ParseFloat(r[name], 64)
	if err != nil || n != math.Trunc(n) || n < least || n > most || strings.HasSuffix(r[name], ".000") {
		return nil, fmt.Errorf("%s is %.32q; it must be a whole number from %g to %g", name, r[name], least, most)
	}
	return new(uint32(n)), nil
}

// duration reads a duration, or returns 0 if the cell is empty.
func (r row) duration(name column) (time.Duration, error) {
	if r[name] == "" {
		return 0, nil
	}
	d, err := userinput.ParseDuration(r[name])
	if err != nil {
		return 0, fmt.Errorf("%s: %w", name, err)
	}
	return d, nil
}

// setOverlap reads the name of an overlap policy, or of Kubernetes's equivalent.
func (r row) setOverlap(job *carillonv1.JobSpec) error {
	text := r[columnOverlap]
	for name, policy := range concurrencyPolicies {
		if strings.EqualFold(name, text) {
			job.Overlap = policy
			return nil
		}
	}
	value, ok := userinput.ParseEnum(text, job.Overlap.Descriptor())
	if !ok {
		return fmt.Errorf("overlap is %.32q; it must be one of %s", text, userinput.ShortNames(job.Overlap.Descriptor()))
	}
	job.Overlap = carillonv1.Overlap(value.Number())
	return nil
}

func (r row) setLabels(job *carillonv1.JobSpec) error {
	for pair := range strings.FieldsFuncSeq(r[columnLabels], func(r rune) bool { return r == ',' || r == ';' || r == '\n' }) {
		key, value, ok := strings.Cut(pair, "=")
		key, value = strings.TrimSpace(key), strings.TrimSpace(value)
		if _, twice := job.Labels[key]; !ok || twice || !isValidLabel(key, value) {
			return fmt.Errorf("the label %.64q is not valid; write key=value pairs with commas between them, each key once and "+
				"of at most %d bytes, and values of at most %d", pair, maxLabelKeyBytes, maxLabelValueBytes)
		}
		if setLabel(job, key, value); len(job.Labels) > maxLabels {
			return fmt.Errorf("it has more than %d labels", maxLabels)
		}
	}
	return nil
}

// states maps the words of a status column to whether the job runs.
var states = map[string]bool{"active": true, "enabled": true, "inactive": false, "disabled": false, "paused": false, "suspended": false}

func (r row) isSuspended() (suspended bool, err error) {
	for _, name := range []column{columnEnabled, columnSuspended} {
		text, present := r[name]
		if !present {
			continue
		}
		runs, ok := states[strings.ToLower(text)]
		if !ok {
			if runs, ok = parseBool(text); name == columnSuspended {
				runs = !runs
			}
		}
		if !ok {
			return false, fmt.Errorf("%s is %.32q; it must be yes, no, active or paused", name, text)
		}
		suspended = suspended || !runs
	}
	return suspended, nil
}
