// Package jobtitle decides what a job is called in lists, headings and notifications: the id that its creator chose, or else its task,
// its crontab command, its key or its steps. The server makes a summary of these, and its clients make a title from the summary.
//
// A title is one line without control characters, but it is not escaped for HTML or Markdown. All functions are safe for concurrent use.
package jobtitle

import (
	"cmp"
	"slices"
	"strings"
	"unicode"

	"github.com/carillon-scheduler/carillon/internal/api/jobheader"
	v1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// Of returns the title of the job with the given id. The summary may be nil.
func Of(s *v1.JobSummary, jobID string) string {
	return cmp.Or(s.GetName(), Line(s.GetTask()), Line(s.GetCommand()), Line(s.GetKey()), Line(s.GetSteps()), jobID)
}

// Details returns the parts of a summary that are not its title.
func Details(s *v1.JobSummary) []string {
	title := Of(s, "")
	parts := []string{Line(s.GetTask()), Line(s.GetCommand()), Line(s.GetKey()), Line(s.GetOrigin())}
	return slices.DeleteFunc(parts, func(part string) bool { return part == "" || part == title })
}

// OfJob returns the title of a job from GetJob. Set with_summary in the request: without it, an id that was derived from an
// idempotency key counts as the creator's own.
func OfJob(job *v1.Job) string {
	s := job.GetSummary()
	if s == nil {
		s = Summarize(Definition{
			ID: job.GetId(), Queue: job.GetQueue(), ContentType: job.GetContentType(), Payload: job.GetPayload(),
			Handler: job.GetHeaders()[jobheader.Handler], OnceKey: cmp.Or(job.GetUniqueKey(), job.GetDebounceKey()),
			SequenceKey: job.GetSequenceKey(), FairnessKey: job.GetFairnessKey(), Steps: StepNames(job.GetSteps()),
		})
	}
	return Of(s, job.GetId())
}

// StepNames returns the value of Definition.Steps for steps in their stored form or that of the API.
func StepNames[Step interface{ GetName() string }](steps []Step) (names []string) {
	for _, step := range steps {
		names = append(names, step.GetName())
	}
	return names
}

// Origin returns the position of a crontab's line as FILE:LINE, or "" for any other job.
func Origin(job *v1.Job) string { return Line(job.GetLabels()[OriginLabel]) }

// Line makes a user's text safe to show on one line. White space becomes spaces, and control characters become U+FFFD.
func Line(text string) string {
	return strings.TrimSpace(strings.Map(func(r rune) rune {
		switch {
		case unicode.IsSpace(r):
			return ' '
		case unicode.IsControl(r), unicode.Is(unicode.Bidi_Control, r):
			return unicode.ReplacementChar
		}
		return r
	}, text))
}

// IsInternalLabel reports whether a label is Carillon's own, which lists leave out.
func IsInternalLabel(key string) bool { return strings.HasPrefix(key, "carillon/") }
