package restore

import (
	"context"
	"fmt"

	"github.com/carillon-scheduler/carillon/node/internal/identity"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// readNarrowedControl calls fn for the point's control records, without the access that the next snapshot has withdrawn. The records
// are up to a round older than the point, so a token in them may have been revoked before it. The archive does not say on which side
// of the point that happened, and a missing token is the safer mistake.
func (p *Point) readNarrowedControl(ctx context.Context, fn func(*carillonv1.ControlRecord) error) error {
	if p.next.Read == nil {
		return p.Catalog.ReadControl(ctx, p.Plan, fn)
	}
	later := map[string][]byte{}
	err := p.next.Read(ctx, func(r *carillonv1.ControlRecord) error {
		if r.Kind == carillonv1.ControlRecordKind_CONTROL_RECORD_KIND_ACCESS {
			later[r.Name] = r.Value
		}
		return nil
	})
	if err != nil {
		return fmt.Errorf("read the next control records: %w", err)
	}
	return p.Catalog.ReadControl(ctx, p.Plan, func(r *carillonv1.ControlRecord) error {
		if r.Kind == carillonv1.ControlRecordKind_CONTROL_RECORD_KIND_ACCESS {
			var isKept bool
			if r.Value, isKept = identity.Narrow(r.Name, r.Value, later[r.Name]); !isKept {
				return nil
			}
		}
		return fn(r)
	})
}
