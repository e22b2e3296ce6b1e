package client

import (
	"sync"
	"time"
)

// maxKeys bounds the memory, because keys come from jobs.
const maxKeys = 1000

// warningThrottle remembers when each key was last allowed. Its zero value is ready to use.
type warningThrottle struct {
	mu   sync.Mutex
	last map[string]time.Time
}

// Allow returns true at most once per interval for a key. Beyond maxKeys, it forgets all keys.
func (k *warningThrottle) Allow(key string, interval time.Duration) bool {
	k.mu.Lock()
	defer k.mu.Unlock()
	if at, ok := k.last[key]; ok && time.Since(at) < interval {
		return false
	}
	if k.last == nil || len(k.last) >= maxKeys {
		k.last = map[string]time.Time{}
	}
	k.last[key] = time.Now()
	return true
}
