package cli

import (
	"context"
	"errors"
	"fmt"

	"github.com/carillon-scheduler/carillon/cli/manifest"
	"github.com/carillon-scheduler/carillon/client"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// hidden stands for a value that the server left out because the caller may not read it.
const hidden = "(hidden)"

// hiddenRow returns the row that replaces the protected fields of a redacted job or execution.
func hiddenRow(fields string) []string {
	return []string{"hidden", fields + " (needs permission to read payloads)"}
}

// errorCell formats error text for a table. In a redacted item, it is unknown whether there is any.
func errorCell(text string, redacted bool) string {
	if redacted {
		return hidden
	}
	return firstLine(text)
}

// redactedExportError refuses to export an item without its protected fields. Such a file would be a useless backup, and applying
// it would erase the payloads.
func redactedExportError(kind, id string) error {
	return fmt.Errorf("export %s %s: %w: an export needs permission to read payloads", kind, id, client.ErrPermissionDenied)
}

// withProtectedFields sets the fields of spec that the server redacts to those of from, and returns spec.
func withProtectedFields(spec, from *carillonv1.JobSpec) *carillonv1.JobSpec {
	spec.Payload, spec.PayloadRef, spec.Headers = from.GetPayload(), from.GetPayloadRef(), from.GetHeaders()
	return spec
}

// compareRedacted returns the changes to a stored job whose protected fields are hidden. Only the server can compare those.
// outcome is its verdict on the whole planned job.
func (s *step) compareRedacted(ctx context.Context, c *call, outcome carillonv1.PutOutcome) ([]manifest.Change, error) {
	visible := withProtectedFields(specIn(s.current), s.planned)
	changes := manifest.Compare(visible, s.planned)
	change := manifest.Change{Field: "payload, payloadRef or headers", Old: hidden}
	if len(s.planned.GetPayload())+len(s.planned.GetPayloadRef())+len(s.planned.GetHeaders()) > 0 {
		change.New = "(as in the file)"
	}
	if len(changes) > 0 {
		// Ask whether the file's protected fields alone would change the job.
		res, err := c.client.PutJob(ctx, &carillonv1.PutJobRequest{Id: s.id(), Job: visible, ValidateOnly: true})
		switch outcome = res.GetOutcome(); {
		case errors.Is(err, client.ErrInvalid), errors.Is(err, client.ErrFailedPrecondition):
			change.Field = "possibly " + change.Field // the stored definition would no longer be accepted
		case err != nil:
			return nil, fmt.Errorf("check job %s: %w", s.id(), err)
		}
	}
	if outcome == carillonv1.PutOutcome_PUT_OUTCOME_UNCHANGED {
		return changes, nil
	}
	return append(changes, change), nil
}
