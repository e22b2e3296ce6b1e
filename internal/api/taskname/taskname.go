// Package taskname decides which task an execution belongs to. The figures per task and the filters that select a task's executions both
// use it, so they agree. The state machine stores its results, so a change to them needs a new level. Its functions are pure.
//
// These tasks are what users run. They are unrelated to the bulk tasks that cancel, requeue or delete.
package taskname

import (
	"bytes"
	"fmt"
	"regexp"
	"strconv"
	"strings"

	"github.com/cespare/xxhash/v2"

	"github.com/carillon-scheduler/carillon/internal/base/truncate"
)

// MaxBytes is the length of the longest name.
const MaxBytes = 200

// These names stand for groups of executions. A handler or command that really has such a name gets it in double quotes.
const (
	// Unnamed is the task of the one-shot jobs that have neither a handler nor a command.
	Unnamed = "(unnamed)"
	// Other sums the tasks beyond a limit on names. Of never returns it.
	Other = "(other)"
	// Hidden sums the tasks whose names the caller may not read. Of never returns it.
	Hidden = "(hidden)"
)

// A crontab's command is only in its job's payload. These mark such a job.
const (
	// CronQueuePrefix begins the queues of carillon cron, whose payloads are commands.
	CronQueuePrefix = "cron@"
	// ScriptType is the content type of the scripts that carillon convert writes, whose last line is the command.
	ScriptType = "text/x-shellscript"
)

// convertedID matches the end of an id that carillon convert has derived from a command.
var convertedID = regexp.MustCompile(`-[0-9a-f]{8}(-[0-9]+)?$`)

// Kind says where a name comes from. The numbers are stored, and are those of carillon.v1.TaskNameKind.
type Kind uint8

const (
	KindHandler Kind = iota + 1
	KindCommand
	KindJob
	KindUnnamed
	KindOther
	KindHidden
)

// IsProtected reports whether names of this kind come from headers or payloads, and need the same permission.
func (k Kind) IsProtected() bool { return k == KindHandler || k == KindCommand }

// Task is a name with its kind. Tasks of one tenant that have the same name are the same task.
type Task struct {
	Name string
	Kind Kind
}

// Source holds the parts of an execution that can name its task.
type Source struct {
	// Handler is the header "handler", and Step is the name of the workflow step. Either may be empty.
	Handler, Step             string
	JobID, Queue, ContentType string
	// Payload is nil if it is stored apart from the execution.
	Payload   []byte
	IsOneShot bool
}

// Of returns the task of an execution. The name may share memory with s. It allocates only for a command or a name that Clean changes.
func Of(s *Source) Task {
	switch {
	case s.Handler != "":
		return Task{Clean(s.Handler), KindHandler}
	case s.Step != "": // the SDKs then choose the handler by the step's name
		return Task{Clean(s.Step), KindHandler}
	}
	if IsCommand(s.JobID, s.Queue, s.ContentType) {
		if command := Command(s.Payload); command != "" {
			return Task{Clean(command), KindCommand}
		}
	}
	if s.IsOneShot {
		return Task{Unnamed, KindUnnamed}
	}
	return Task{Clean(s.JobID), KindJob}
}

// Clean turns a handler's name, a command or a job's id into the name of its task.
func Clean(text string) string {
	if text == Unnamed || text == Other || text == Hidden {
		return strconv.Quote(text)
	}
	return Shorten(strings.ToValidUTF8(text, "\uFFFD"))
}

// Shorten limits a name to MaxBytes, by replacing the end of a longer one with a hash. Apply it to a name that a user gives, so that both
// the full and the shortened form select the task.
func Shorten(name string) string {
	if len(name) <= MaxBytes {
		return name
	}
	end := fmt.Sprintf("…%08x", uint32(xxhash.Sum64String(name)))
	return string(truncate.First([]byte(name[:MaxBytes]), MaxBytes-len(end))) + end
}

// IsCommand reports whether a job was made from a line of a crontab.
func IsCommand(jobID, queue, contentType string) bool {
	return contentType == "text/plain" && strings.HasPrefix(queue, CronQueuePrefix) ||
		contentType == ScriptType && convertedID.MatchString(jobID)
}

// Command returns the command in the payload of a job for which IsCommand is true.
func Command(payload []byte) string {
	script := bytes.TrimSpace(payload)
	return string(script[bytes.LastIndexByte(script, '\n')+1:])
}
