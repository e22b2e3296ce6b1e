package journal

import "slices"

// ForceReplays is for tests. Before the attempt releases an outcome that it did not load, it calls mustReplay, and ends if that returns
// true. The execution is then delivered again without using an attempt.
func (a *Attempt) ForceReplays(mustReplay func() bool) {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.mustReplay = mustReplay
}

// Requested returns the names that the handler has used, sorted.
func (a *Attempt) Requested() (names []string) {
	a.mu.Lock()
	defer a.mu.Unlock()
	for name, r := range a.view.records {
		if r.isRequested {
			names = append(names, name)
		}
	}
	slices.Sort(names)
	return names
}

// FailPermanently makes the execution a dead letter, even if the attempt has been suspended.
func (a *Attempt) FailPermanently(err error) {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.fail(err, true)
	a.advance()
}
