package bench

import (
	"context"
	"fmt"
	"time"
)

const (
	soakWorkload = "soak"
	soakInterval = 10 * time.Second
	// soakRetention is how long history and events are kept: the shortest retention that a job can have.
	soakRetention = time.Minute
	// soakPeriods is the number of equal periods that a run is reported in, and soakSamples the number of samples of memory and
	// disk use in each.
	soakPeriods = 12
	soakSamples = 30
)

// Period describes one part of a soak run.
type Period struct {
	// EndSeconds is the time from the start of the run to the end of the period.
	EndSeconds float64 `json:"end_s"`
	// ServerRSSMB and DiskMB are means over the period. They are null if they cannot be observed.
	ServerRSSMB *float64 `json:"server_rss_mb"`
	DiskMB      *float64 `json:"disk_mb"`
	// LatenessMS is the lateness of the occurrences that were due in the period.
	LatenessMS *Quantiles `json:"lateness_ms"`
}

func (p *Period) words() string {
	return fmt.Sprintf("memory %s, disk %s, lateness %s", number(p.ServerRSSMB, " MB"), number(p.DiskMB, " MB"), spread(p.LatenessMS))
}

func soakServerArgs(*session) []string { return []string{"--event-retention", soakRetention.String()} }

// runSoak runs recurring jobs whose history expires every minute, and reports memory, disk use and lateness over time. The jobs
// recur because a one-shot job is kept for at least an hour, so that its create can be retried.
func runSoak(ctx context.Context, s *session) ([]Result, error) {
	speed, err := s.warmUp(ctx)
	if err != nil {
		return nil, err
	}
	r, p := s.result(s.n), s.recurringPlan(s.n, s.foresee(s.n, speed))
	p.retention = soakRetention
	l, start := newLedger(p, p.items()), p.recurs.start
	if err := s.createDue(ctx, &r, l, start); err != nil {
		return nil, err
	}
	periods := make([]Period, min(soakPeriods, p.recurs.runs))
	// firstRun returns the number of the first occurrence in period k.
	firstRun := func(k int) int { return k * p.recurs.runs / len(periods) }
	sample := func(ctx context.Context) error {
		for k := range periods {
			from, to := s.interval*time.Duration(firstRun(k)), s.interval*time.Duration(firstRun(k+1))
			periods[k].EndSeconds = to.Seconds()
			if err := s.samplePeriod(ctx, &periods[k], start.Add(from), to-from); err != nil && ctx.Err() == nil {
				return err
			}
			s.log.Info("finished a period", "end", to.String(), "memory_mb", value(periods[k].ServerRSSMB), "disk_mb", value(periods[k].DiskMB))
		}
		return nil
	}
	if _, err := s.measureDue(ctx, &r, l, start, duePace, sample); err != nil {
		return nil, err
	}
	for k := range periods {
		periods[k].LatenessMS = quantiles(l.latenessOf(firstRun(k)*p.n, firstRun(k+1)*p.n))
	}
	r.Occurrences, r.Periods = new(p.items()), periods
	return []Result{r}, nil
}

// samplePeriod records in p the mean memory and disk use during length from start.
func (s *session) samplePeriod(ctx context.Context, p *Period, start time.Time, length time.Duration) error {
	var memorySum, diskSum int64
	for k := range int64(soakSamples) {
		if err := wait(ctx, time.Until(start.Add(length*time.Duration(k)/soakSamples))); err != nil {
			return err
		}
		u, err := s.usage(ctx)
		if err != nil {
			return err
		}
		disk, err := s.disk()
		if err != nil {
			return err
		}
		memorySum, diskSum = memorySum+u.rssBytes, diskSum+disk
		p.ServerRSSMB, p.DiskMB = megabytes(memorySum/(k+1)), megabytes(diskSum/(k+1))
	}
	return nil
}
