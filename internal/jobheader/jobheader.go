// Package jobheader names the job headers that mean something to both the server and the Go SDK.
package jobheader

// Handler is the header by which the SDKs choose a job's handler.
const Handler = "handler"

// The server adds these headers to the execution of a workflow step: its name and, with for_each, the index of the item.
const (
	Step = "carillon-step"
	Item = "carillon-item"
)
