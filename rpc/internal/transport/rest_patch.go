package transport

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/types/known/fieldmaskpb"

	"github.com/carillon-scheduler/carillon/internal/text/userinput"
	"github.com/carillon-scheduler/carillon/rpc/internal/apierror"
	"github.com/carillon-scheduler/carillon/rpc/internal/call"
)

// unclearable lists the fields that no update mask can reset.
var unclearable = []protoreflect.FullName{"carillon.v1.JobPatch.schedule", "carillon.v1.JobPatch.queue", "carillon.v1.JobPatch.state"}

// explainEmptyFields tells the sender of a PATCH that null, {} and [] do not clear a field, and which update mask does. That is a
// warning, or an error if the request would change nothing else. req was decoded from body.
func (rt *route) explainEmptyFields(ctx context.Context, body []byte, req protoreflect.Message) error {
	maskField := req.Descriptor().Fields().ByName("update_mask")
	if maskField == nil || rt.body == nil {
		return nil
	}
	patch := req.Get(rt.body).Message()
	updated := slices.Clone(req.Get(maskField).Message().Interface().(*fieldmaskpb.FieldMask).GetPaths())
	if len(updated) == 0 {
		updated = presentFields(patch)
	}
	var ignored []string
	for _, field := range userinput.EmptyFields(body, patch.Descriptor()) {
		isNamed := slices.ContainsFunc(updated, func(path string) bool {
			first, _, _ := strings.Cut(path, ".")
			return first == field.JSONName() || first == string(field.Name())
		})
		if !isNamed && !slices.Contains(unclearable, field.FullName()) {
			ignored = append(ignored, field.JSONName())
		}
	}
	if len(ignored) == 0 {
		return nil
	}
	advice := fmt.Sprintf("null or an empty value does not clear %s; to do that, send the request with ?updateMask=%s",
		strings.Join(ignored, ", "), strings.Join(slices.Concat(updated, ignored), ","))
	if len(updated) == 0 {
		return apierror.InvalidField(string(rt.body.Name()), "has no fields to update: %s", advice)
	}
	call.Warn(ctx, "empty_field_ignored", "%s", advice)
	return nil
}

// presentFields returns the JSON names of the fields that m has, in declaration order.
func presentFields(m protoreflect.Message) (names []string) {
	fields := m.Descriptor().Fields()
	for i := range fields.Len() {
		if m.Has(fields.Get(i)) {
			names = append(names, fields.Get(i).JSONName())
		}
	}
	return names
}
