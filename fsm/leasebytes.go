package fsm

import (
	"google.golang.org/protobuf/encoding/protowire"

	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// Sizes of leases, by which the dispatcher and the API keep the response to a claim within its byte limit. Apply only
// reports them in its effects: they are never stored and decide nothing.

// leaseOverheadBytes covers the parts of a lease that have a fixed maximum size: token, numbers, times and field tags.
const leaseOverheadBytes = 256

const (
	templateBlobSize protowire.Number = 13
)

// LeaseBytes is an upper bound on the size of an execution's lease in the API's binary encoding.
func LeaseBytes(e *storagev1.Execution) int {
	// Tenant and job id are sent twice: on their own and in the execution id.
	return leaseOverheadBytes + 2*(len(e.Tenant)+len(e.JobId)) + len(e.Discriminator) + len(e.Progress) +
		e.Template.SizeVT() + int(e.Template.GetBlobSize())
}

// RowLeaseBytes is an upper bound on LeaseBytes for the execution in a ready or timer row. It decodes only the blob's size.
func RowLeaseBytes(key, value []byte) int {
	// A malformed value is reported by whoever decodes the row.
	template, _ := fieldBytes(value, executionTemplate)
	blobSize, _ := fieldVarint(template, templateBlobSize)
	return leaseOverheadBytes + 2*len(key) + len(value) + int(blobSize)
}

// LeasesWithin returns how many of the first leases fit into maxBytes. The first one always counts, however large it is.
func LeasesWithin(leases []*storagev1.Execution, maxBytes int) int {
	for i, e := range leases {
		if maxBytes -= LeaseBytes(e); maxBytes < 0 && i > 0 {
			return i
		}
	}
	return len(leases)
}
