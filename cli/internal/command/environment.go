package command

import (
	"encoding/json"
	"maps"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/carillon-scheduler/carillon/client"
)

// prefix starts the name of every variable that describes an execution. Variables with
// this prefix are never inherited, so their values always belong to this execution.
const prefix = "CARILLON_"

// environment returns base plus the variables that describe e.
func environment(base []string, e *client.Execution, address string) []string {
	env := slices.DeleteFunc(slices.Clone(base), func(v string) bool { return strings.HasPrefix(v, prefix) })
	set := func(name, value string) { env = append(env, prefix+name+"="+value) }
	set("ADDR", address)
	set("EXECUTION_ID", e.ID)
	set("JOB_ID", e.JobID)
	set("JOB_VERSION", strconv.FormatUint(e.JobVersion, 10))
	set("TENANT", e.Tenant)
	set("QUEUE", e.Queue)
	set("KIND", e.KindName())
	set("PRIORITY", strconv.FormatUint(uint64(e.Priority), 10))
	set("ATTEMPT", strconv.FormatUint(uint64(e.Attempt), 10))
	set("MAX_ATTEMPTS", strconv.FormatUint(uint64(e.MaxAttempts), 10))
	set("NOMINAL_TIME", e.NominalTime.UTC().Format(time.RFC3339Nano))
	set("FENCING", strconv.FormatUint(e.FencingNumber, 10))
	set("CONTENT_TYPE", e.ContentType)
	set("PAYLOAD_REF", e.PayloadRef)
	if e.AttemptTimeout > 0 {
		set("ATTEMPT_DEADLINE", e.ReceivedTime.Add(e.AttemptTimeout).UTC().Format(time.RFC3339Nano))
	}
	if e.Step != "" {
		set("STEP", e.Step)
	}
	if e.Item != nil {
		set("ITEM", strconv.FormatUint(uint64(*e.Item), 10))
	}
	if e.FailedStep != "" {
		set("FAILED_STEP", e.FailedStep)
		set("STEP_ERROR", e.StepError)
	}
	if e.RunStopped != "" {
		set("RUN_STOPPED", e.RunStopped)
	}
	set("HEADERS", headersJSON(e.Headers))
	for name, value := range headerVariables(e.Headers) {
		set("HEADER_"+name, value)
	}
	return env
}

// headersJSON encodes headers as a JSON object with sorted keys.
func headersJSON(headers map[string]string) string {
	if headers == nil {
		headers = map[string]string{}
	}
	body, err := json.Marshal(headers)
	if err != nil {
		panic(err) // a map of strings always encodes
	}
	return string(body)
}

// headerVariables converts header names to variable names made of upper-case letters,
// digits and "_". Headers whose converted names collide are left out.
func headerVariables(headers map[string]string) map[string]string {
	variables := make(map[string]string, len(headers))
	seen := make(map[string]int, len(headers))
	for name, value := range headers {
		variable := strings.Map(func(r rune) rune {
			switch {
			case r >= 'a' && r <= 'z':
				return r - 'a' + 'A'
			case r >= 'A' && r <= 'Z', r >= '0' && r <= '9':
				return r
			}
			return '_'
		}, name)
		variables[variable] = value
		seen[variable]++
	}
	maps.DeleteFunc(variables, func(variable, _ string) bool { return seen[variable] > 1 })
	return variables
}
