package guard

import (
	"cmp"
	"context"
	"fmt"
	"strings"
	"time"

	"github.com/carillon-scheduler/carillon/internal/api/access"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
	v1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
	"github.com/carillon-scheduler/carillon/rpc/internal/call"
)

// This file checks and describes the filter of a request.

// needFilter checks the filters whose matches would reveal protected text. A reader who may see no payloads at all can still select by
// task, because LimitTaskFilter then leaves only the names that are public.
func needFilter(s *scope, p access.Permission, where *v1.ExecutionFilter) error {
	tenant := namedOrDefault(s.tenant)
	readsSomePayloads := s.principal.Allows(access.ReadPayloads, tenant.name, cmp.Or(where.Queue, access.Any))
	mayRevealTask := where.Task != "" && (p != access.Read || readsSomePayloads)
	if mayRevealTask || where.Handler != "" || where.ErrorContains != "" || where.Group != "" {
		return s.need(access.ReadPayloads, tenant, named(where.Queue, allNames))
	}
	return nil
}

// LimitTaskFilter restricts a read's selection by task to the names that the caller may see. It returns s.
func LimitTaskFilter(ctx context.Context, s *storagev1.Selection) *storagev1.Selection {
	if s.Task != "" && !CallerOf(ctx).Effective.Allows(access.ReadPayloads, s.Tenant, cmp.Or(s.Queue, access.All)) {
		s.PublicTask = true
		call.Warn(ctx, "task_names_hidden", "without permission to read payloads, a filter by task matches the ids of recurring jobs, "+
			"but no handlers or commands")
	}
	return s
}

// describeWhere summarizes a filter for an audit record. It leaves out protected text.
func describeWhere(f *v1.ExecutionFilter) string {
	parts := []string{fmt.Sprintf("queue=%s job=%s by_error_text=%t", f.Queue, f.JobId, f.ErrorContains != "" || f.Group != "")}
	add := func(isSet bool, format string, value any) {
		if isSet {
			parts = append(parts, fmt.Sprintf(format, value))
		}
	}
	add(f.Task != "" || f.Handler != "", "by_task=%t", true)
	add(f.IdPrefix != "", "id_prefix=%s", f.IdPrefix)
	add(len(f.State) > 0, "state=%s", f.State)
	add(f.Kind != 0, "kind=%s", f.Kind)
	add(f.Suspended != nil, "suspended=%t", f.GetSuspended())
	add(f.Failing, "failing=%t", true)
	add(f.DeadReason != 0, "reason=%s", f.DeadReason)
	add(f.Since != nil, "since=%s", f.Since.AsTime().Format(time.RFC3339))
	add(f.Before != nil, "before=%s", f.Before.AsTime().Format(time.RFC3339))
	add(f.SequenceKey != "", "sequence_key=%.128q", f.SequenceKey)
	add(len(f.Label) > 0, "labels=%s", f.Label)
	return strings.Join(parts, " ")
}

// anyTimeMS stands in for the clock when the guard translates a filter, whose times the handler validates.
const anyTimeMS = 1 << 60
