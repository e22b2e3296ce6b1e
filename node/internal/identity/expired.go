package identity

import (
	"maps"
	"slices"
	"sync"
	"time"
)

// expiredUseMemory is how long after its last call an expired token counts as being in use. It outlasts a worker's longest backoff.
const expiredUseMemory = 5 * time.Minute

// expiredUses remembers which expired tokens have been presented recently. Only stored tokens are noted, which bounds it. The zero value
// is ready for use, and it is safe for concurrent use.
type expiredUses struct {
	mu       sync.Mutex
	lastUsed map[string]time.Time
}

func (u *expiredUses) note(name string, now time.Time) {
	u.mu.Lock()
	defer u.mu.Unlock()
	if u.lastUsed == nil {
		u.lastUsed = map[string]time.Time{}
	}
	u.lastUsed[name] = now
}

// recent returns the sorted names of the tokens that are still in use, and forgets the others.
func (u *expiredUses) recent(now time.Time) []string {
	u.mu.Lock()
	defer u.mu.Unlock()
	maps.DeleteFunc(u.lastUsed, func(_ string, at time.Time) bool { return now.Sub(at) >= expiredUseMemory })
	return slices.Sorted(maps.Keys(u.lastUsed))
}
