package route

import "cmp"

// Each leader that a poll asks makes the worker wait for one more commit. A busy worker or one with few slots is best served by a single
// leader, in one large entry. But when the first leader leaves most of a large claim unfilled, the others are unlikely to fill it
// either, so they divide the rest and commit at the same time.

// shouldShare reports whether the call should divide what it lacks among n leaders.
func (f *pollCall) shouldShare(n int) bool {
	isOutOfBytes := f.req.MaxBytes > 0 && f.req.MaxBytes-f.gotBytes() < n
	return n > 1 && len(f.got) > 0 && f.lacks()/n >= f.p.cfg.MinShare && !isOutOfBytes
}

// askTogether polls the stores concurrently, each for an equal share of the leases and bytes that the call lacks.
func (f *pollCall) askTogether(stores []string) error {
	req := *f.req
	req.Max, req.Prefetch = f.lacks()/len(stores), 0
	if req.MaxBytes > 0 {
		req.MaxBytes = (req.MaxBytes - f.gotBytes()) / len(stores)
	}
	shares, errs := make([]pollCall, len(stores)), make([]error, len(stores))
	f.p.env.Parallel(len(stores), func(i int) {
		shares[i] = pollCall{p: f.p, ctx: f.ctx, req: &req, isShare: true}
		errs[i] = shares[i].ask(stores[i])
	})
	for i := range shares {
		f.collect(shares[i].got)
		f.asked = append(f.asked, shares[i].asked...)
		f.ambiguous = cmp.Or(f.ambiguous, shares[i].ambiguous)
	}
	return cmp.Or(errs...)
}
