package bench

import (
	"context"
	"time"
)

// catchUp measures the work that follows an outage. It samples once a second, because the time of the recovery is known only
// afterwards.
type catchUp struct {
	session *session
	// samples[i] was taken i seconds after the outage.
	samples []usage
}

// run samples from resume until ctx ends.
func (c *catchUp) run(ctx context.Context, resume time.Time) error {
	for wait(ctx, time.Until(resume.Add(time.Duration(len(c.samples))*time.Second))) == nil {
		u, err := c.sample(ctx)
		if ctx.Err() != nil {
			break
		}
		if err != nil {
			return err
		}
		c.samples = append(c.samples, usage{at: u.at, serverCPU: u.serverCPU})
	}
	return nil
}

// sample reads the CPU time from /proc if it can, because a scrape adds to it.
func (c *catchUp) sample(ctx context.Context) (usage, error) {
	if c.session.fleet == nil {
		return c.session.usage(ctx)
	}
	var sum time.Duration
	for _, pid := range c.session.fleet.pids() {
		cpu, _, err := processUsage(pid)
		if err != nil {
			return c.session.usage(ctx)
		}
		sum += cpu
	}
	return usage{at: time.Now(), serverCPU: &sum}, nil
}

// report adds the figures of the window from the end of the outage until r's recovery. The window ends sooner if the last job falls
// due during it, which is lastDue after its start.
func (c *catchUp) report(r *Result, receipts []receipt, lastDue time.Duration) {
	seconds := min(int(value(r.RecoverySeconds)), len(c.samples)-1)
	if lastDue >= time.Second {
		seconds = min(seconds, int(lastDue.Seconds()))
	}
	if seconds <= 0 {
		return
	}
	window := phase{c.samples[0], c.samples[seconds]}
	dueBefore, receivedBefore := progressAt(receipts, window.from.at)
	due, received := progressAt(receipts, window.to.at)
	r.CatchUpServerCPUMicrosPerJob = window.cost(received - receivedBefore).serverCPU
	r.CatchUpStartBacklog, r.CatchUpEndBacklog = new(dueBefore-receivedBefore), new(due-received)
}

// progressAt returns how many jobs had fallen due before a time, and how many had been received.
func progressAt(receipts []receipt, at time.Time) (due, received int) {
	for _, r := range receipts {
		if r.dueMS*1000 < at.UnixMicro() {
			due++
		}
		if r.atUS() < at.UnixMicro() {
			received++
		}
	}
	return due, received
}
