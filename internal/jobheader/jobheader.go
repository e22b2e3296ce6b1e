// Package jobheader names the job headers that mean something to both the server and the Go SDK.
package jobheader

// Handler is the header by which the SDKs choose a job's handler.
const Handler = "handler"
