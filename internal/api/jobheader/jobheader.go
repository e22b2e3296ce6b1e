// Package jobheader names the job headers that mean something to both the server and the Go SDK.
package jobheader

// Handler is the header by which the SDKs choose a job's handler.
const Handler = "handler"

// The server adds these headers to the execution of a workflow step: its name and, with for_each, the index of the item.
const (
	Step = "carillon-step"
	Item = "carillon-item"
)

// The server adds these headers to a step with an ancestor that failed: the name of the first such step, and the start of its error
// on one line.
const (
	FailedStep = "carillon-failed-step"
	Error      = "carillon-error"
)

// RunStopped is added to a cleanup step that starts after its run has stopped. Its value is "cancelled" or "timed-out".
const RunStopped = "carillon-run-stopped"
