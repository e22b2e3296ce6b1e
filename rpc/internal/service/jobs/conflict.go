package jobs

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"

	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/carillon-scheduler/carillon/fsm/keys"
	"github.com/carillon-scheduler/carillon/fsm/result"
	"github.com/carillon-scheduler/carillon/fsm/spec"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
	"github.com/carillon-scheduler/carillon/rpc/internal/apierror"
	"github.com/carillon-scheduler/carillon/rpc/internal/guard"
	"github.com/carillon-scheduler/carillon/shard/reads"
)

// onlyIdentityDiffers reports whether the state machine found no differing field other than the idempotency key. The jobs
// may still differ: once a one-shot job has fired, its template is in the execution, which the state machine does not read.
func onlyIdentityDiffers(r *result.Refusal) bool {
	return slices.Equal(r.Fields, []string{"idempotency_key"})
}

// createConflict returns the API error for a rejected create. If the job was created by another request, the error names the
// differing fields where possible. It never names the idempotency key, which is not part of the body.
func (s *Service) createConflict(ctx context.Context, create *storagev1.CreateJob, refusal *result.Refusal) error {
	if guard.CallerOf(ctx).HidesConflict(create, refusal) {
		return apierror.FromRefusal(existsFromAnother(create))
	}
	if !onlyIdentityDiffers(refusal) {
		return apierror.FromRefusal(apierror.WithJobPrefix(refusal))
	}
	view, err := reads.FindJob(ctx, s.Shards, keys.JobRef{Tenant: create.Tenant, JobID: create.JobId}, false)
	if err != nil {
		return err
	}
	conflict := existsFromAnother(create)
	var fields []string
	if view.Execution != nil {
		fields = templateDifference(create.Template, cmp.Or(view.Execution.UpdatedTemplate, view.Execution.Template), view.Payload)
	}
	switch conflict.Fields = fields; {
	case len(fields) > 0:
	case view.Job.GetVersion() > 1:
		conflict.Message += ", and has been updated since"
	default:
		conflict.Message += "; the original request is no longer stored, so the difference cannot be shown"
	}
	return apierror.FromRefusal(conflict)
}

// existsFromAnother returns a conflict that names no fields. Batches use it because finding them costs one read per item.
func existsFromAnother(c *storagev1.CreateJob) *result.Refusal {
	if spec.IsKeyed(c) {
		return &result.Refusal{Code: result.AlreadyExists, Message: "the idempotency key was already used by a different request"}
	}
	return &result.Refusal{Code: result.AlreadyExists, Message: fmt.Sprintf("job %q was already created by a different request", c.JobId)}
}

// templateDifference returns the fields in which a requested template differs from a stored one. The stored payload is
// passed separately because it may live in a row of its own.
func templateDifference(want, have *storagev1.Template, payload []byte) (fields []string) {
	have = have.CloneVT()
	if have.BlobVersion != 0 && payload == nil {
		payload = want.Payload // the stored payload is gone, so it cannot be compared
	}
	have.Payload, have.BlobVersion, have.BlobSize = payload, 0, 0
	a, b := want.ProtoReflect(), have.ProtoReflect()
	all := a.Descriptor().Fields()
	for i := range all.Len() {
		if field := all.Get(i); field.Name() != "sequence" && !a.Get(field).Equal(b.Get(field)) {
			fields = append(fields, publicName(field))
		}
	}
	if want.Sequence.GetKey() != have.Sequence.GetKey() {
		fields = append(fields, "sequence_key")
	}
	if want.Sequence.GetContinueOnFailure() != have.Sequence.GetContinueOnFailure() {
		fields = append(fields, "sequence_on_failure")
	}
	return fields
}

// publicName returns the API name of a storage field, which lacks the unit suffix.
func publicName(field protoreflect.FieldDescriptor) string {
	return strings.TrimSuffix(string(field.Name()), "_ms")
}
