package admin

import (
	"fmt"
	"maps"
	"os"
	"os/user"
	"slices"
	"strconv"

	"github.com/carillon-scheduler/carillon/internal/access"
)

// auditAction describes the rescue for the audit log. Nobody authenticates to a rescue, so its actor is the operating system's user.
func (r *Rescue) auditAction() access.Action {
	actor := strconv.Itoa(os.Getuid())
	if current, err := user.Current(); err == nil {
		actor = current.Username
	}
	var abandoned []string
	for _, other := range r.Found.Others {
		abandoned = append(abandoned, other.Node)
	}
	detail := fmt.Sprintf("abandoned nodes: %v; shards recreated empty: %v", abandoned, slices.Sorted(maps.Keys(r.lost)))
	if r.Found.Begun {
		detail = "resumed after an interruption; " + detail
	}
	return access.Action{
		Caller: access.Caller{Identity: "os:" + actor}, Category: access.CategoryRecovery, Name: "Rescue",
		Target: "node/" + r.Found.Node, Detail: detail,
	}
}
