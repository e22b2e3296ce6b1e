package rescue

import (
	"fmt"
	"maps"
	"slices"

	"github.com/carillon-scheduler/carillon/internal/api/access"
	"github.com/carillon-scheduler/carillon/node/internal/audit"
)

// auditAction describes the rescue for the audit log.
func (r *Rescue) auditAction() access.Action {
	var abandoned []string
	for _, other := range r.Found.Others {
		abandoned = append(abandoned, other.Node)
	}
	detail := fmt.Sprintf("abandoned nodes: %v; shards recreated empty: %v", abandoned, slices.Sorted(maps.Keys(r.lost)))
	if r.Found.Begun {
		detail = "resumed after an interruption; " + detail
	}
	return access.Action{
		Caller: audit.OfflineCaller(), Category: access.CategoryRecovery, Name: "Rescue",
		Target: "node/" + r.Found.Node, Detail: detail,
	}
}
