package transport

import (
	"slices"
	"strings"

	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/types/known/fieldmaskpb"

	"github.com/carillon-scheduler/carillon/internal/text/userinput"
	"github.com/carillon-scheduler/carillon/rpc/internal/apierror"
	"github.com/carillon-scheduler/carillon/rpc/internal/validate"
)

// unclearable lists the fields that no update mask can reset.
var unclearable = []protoreflect.FullName{"carillon.v1.JobPatch.schedule", "carillon.v1.JobPatch.queue", "carillon.v1.JobPatch.state"}

// maskEmptyFields handles the empty values of a PATCH without a mask, which req, decoded from body, no longer shows. A nested one, such
// as an end of null, resets its field. A top-level one is refused, because some clients send null for every field that they do not set.
func (rt *route) maskEmptyFields(body []byte, req protoreflect.Message) error {
	maskField := req.Descriptor().Fields().ByName("update_mask")
	if maskField == nil || rt.body == nil || req.Has(maskField) {
		return nil
	}
	patch := req.Get(rt.body).Message()
	var topLevel, nested, paths []string
	for _, path := range userinput.EmptyFields(body, patch) {
		if field := patch.Descriptor().Fields().ByJSONName(path); field == nil {
			nested = append(nested, path)
		} else if !slices.Contains(unclearable, field.FullName()) {
			topLevel = append(topLevel, path)
		}
	}
	if len(topLevel)+len(nested) == 0 {
		return nil
	}
	for _, path := range validate.PresentPaths(patch) {
		paths = append(paths, path.String())
	}
	paths = slices.Concat(paths, nested, topLevel)
	if len(topLevel) > 0 {
		return apierror.InvalidField(string(rt.body.Name()), "has null or an empty value for %s; to keep what is stored, leave that out, "+
			"and to clear it, send the request with ?updateMask=%s", strings.Join(topLevel, ", "), strings.Join(paths, ","))
	}
	req.Set(maskField, protoreflect.ValueOfMessage((&fieldmaskpb.FieldMask{Paths: paths}).ProtoReflect()))
	return nil
}
