package backend

import "sync"

// ClaimsWaiting counts the claims that are waiting for work, per queue. It is safe for concurrent use, and the zero value is
// ready.
type ClaimsWaiting struct {
	mu      sync.Mutex
	byQueue map[string]int
}

// Add adds n, which may be negative, to the count of each queue.
func (c *ClaimsWaiting) Add(queues []string, n int) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.byQueue == nil {
		c.byQueue = map[string]int{}
	}
	for _, queue := range queues {
		if c.byQueue[queue] += n; c.byQueue[queue] == 0 {
			delete(c.byQueue, queue)
		}
	}
}

func (c *ClaimsWaiting) Of(queue string) uint32 {
	c.mu.Lock()
	defer c.mu.Unlock()
	return uint32(c.byQueue[queue])
}
