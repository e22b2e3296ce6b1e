package replica

import "time"

const (
	// maxQueuedApplies is how many Applies may wait for a goroutine before the loop blocks.
	maxQueuedApplies = 256
	// applyOverdue is how long the loop continues beside an unfinished Apply.
	applyOverdue = 250 * time.Millisecond
)

// applyPool passes Applies from the loop to the goroutines that call work.
type applyPool struct {
	queue chan pooledApply
	// started are the Applies that the loop has not seen finish, oldest first.
	started []pooledApply
}

type pooledApply struct {
	apply *Apply
	since time.Time
	done  chan struct{}
}

func (p *applyPool) start(a *Apply) {
	job := pooledApply{apply: a, since: time.Now(), done: make(chan struct{})}
	p.started = append(p.started, job)
	p.queue <- job
}

// work passes queued Applies to run until the pool is closed.
func (p *applyPool) work(run func(*Apply)) {
	for job := range p.queue {
		run(job.apply)
		close(job.done)
	}
}

// awaitOverdue blocks while an Apply is overdue. A stuck Apply thereby stalls the loop, which is what peers, the store's lease and
// stall detection watch.
func (p *applyPool) awaitOverdue() {
	for len(p.started) > 0 {
		select {
		case <-p.started[0].done:
		default:
			if time.Since(p.started[0].since) < applyOverdue {
				return
			}
			<-p.started[0].done
		}
		p.started[0], p.started = pooledApply{}, p.started[1:]
	}
}

// close returns when every Apply has finished.
func (p *applyPool) close() {
	close(p.queue)
	for _, job := range p.started {
		<-job.done
	}
}

// runApply runs on a goroutine of the pool.
func (h *Host) runApply(a *Apply) {
	began := time.Now()
	a.Run()
	h.worked.Add(int64(time.Since(began)))
	h.mail.call(func(c *Core) { c.ApplyDone(a) })
}
