package restore

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/carillon-scheduler/carillon/backup/archive"
	"github.com/carillon-scheduler/carillon/node/internal/datadir"
)

const (
	// maxLatestLag is how far the latest restorable time may trail the archive's last write without a warning.
	maxLatestLag = time.Minute
	// maxWarnedProblems is how many of an archive's unusable files are named in warnings.
	maxWarnedProblems = 5
)

// ErrAmbiguousHistory means that a Request must name a history.
var ErrAmbiguousHistory = errors.New("choose a history with --history")

// Request names a time in a continuous archive.
type Request struct {
	Archive *archive.Continuous
	// History is the id of a history. If it is empty, Find chooses one.
	History string
	// Time is zero for the latest restorable time.
	Time time.Time
	// At is the time as the operator wrote it. A repeated request with the same text, such as "latest" or "-2h", means the same time.
	At string
	// Warnf is required.
	Warnf func(format string, args ...any)
}

// Find chooses the history and the time for a request. If dataDir has an unfinished restore of the same request, it keeps that one's
// choice.
func Find(ctx context.Context, request Request, dataDir string) (*Point, error) {
	earlier := decodeNote(datadir.ReadRestoreNote(dataDir))
	if earlier.Archive != request.Archive.ID() || earlier.At != request.At || request.History != "" && request.History != earlier.History {
		return request.find(ctx)
	}
	request.History, request.Time = earlier.History, time.UnixMilli(earlier.TimeMS)
	point, err := request.find(ctx)
	if err != nil && ctx.Err() == nil {
		return nil, fmt.Errorf("resume the restore to %s in %s (delete that directory to start again): %w",
			archive.FormatTime(earlier.TimeMS), dataDir, err)
	}
	return point, err
}

func (q Request) find(ctx context.Context) (*Point, error) {
	catalogs, err := q.catalogs(ctx)
	if err != nil {
		return nil, err
	}
	choose := q.chooseByTime
	if q.Time.IsZero() {
		choose = q.chooseLatest
	}
	catalog, ms, err := choose(catalogs)
	if err != nil {
		return nil, err
	}
	plan, err := catalog.Plan(ms)
	if err != nil {
		return nil, err
	}
	q.warnOf(catalog.Problems)
	controlMS, err := catalog.ControlTime(ctx, plan)
	if err != nil {
		return nil, err
	}
	next, err := catalog.NextControl(ctx, plan)
	if err != nil {
		return nil, err
	}
	if age := time.Duration(ms-controlMS) * time.Millisecond; age > time.Minute || age > 0 && next.IsUnknown {
		q.Warnf("the control records are from %s, %v before the restored time; repeat later changes to tokens, settings and consumers",
			archive.FormatTime(controlMS), age.Round(time.Second))
	}
	histories, _, err := q.Archive.Histories(ctx)
	if err != nil {
		return nil, err
	}
	return &Point{
		Catalog: catalog, Plan: plan, ArchiveID: q.Archive.ID(), ControlTime: time.UnixMilli(controlMS).UTC(), Shards: plan.Map.Shards(),
		at: q.At, histories: histories, next: next, warnf: q.Warnf,
	}, nil
}

// catalogs returns those of the histories to choose from, oldest first. There is at least one.
func (q Request) catalogs(ctx context.Context) (catalogs []*archive.Catalog, err error) {
	histories, problems, err := q.Archive.Select(ctx, q.History)
	if err != nil {
		return nil, err
	}
	for _, h := range histories {
		catalog, err := h.Catalog(ctx)
		if err != nil {
			return nil, err
		}
		catalogs = append(catalogs, catalog)
	}
	// An unreadable history may be the right one, so skipping it is the operator's choice.
	if i := slices.IndexFunc(problems, func(p archive.Problem) bool { return p.Kind != archive.Foreign }); i >= 0 {
		return nil, fmt.Errorf("a history cannot be read: %s; put that file back, or %w%s", problems[i].Detail, ErrAmbiguousHistory, describe(catalogs))
	}
	q.warnOf(problems)
	if len(catalogs) == 0 {
		return nil, fmt.Errorf("the archive %w yet: it has no history", archive.ErrNotRestorable)
	}
	return catalogs, nil
}

func (q Request) warnOf(problems []archive.Problem) {
	for _, p := range problems[:min(len(problems), maxWarnedProblems)] {
		q.Warnf("%s", p.Detail)
	}
	if more := len(problems) - maxWarnedProblems; more > 0 {
		q.Warnf("%d more files are unusable; see 'carillon backup list'", more)
	}
}

// chooseByTime returns the only history that covers the time.
func (q Request) chooseByTime(catalogs []*archive.Catalog) (*archive.Catalog, int64, error) {
	ms := q.Time.UnixMilli()
	covering := slices.DeleteFunc(slices.Clone(catalogs), func(c *archive.Catalog) bool {
		return !slices.ContainsFunc(c.Times(), func(i archive.Interval) bool { return i.Contains(ms) })
	})
	switch len(covering) {
	case 0:
		return nil, 0, refusals(catalogs, func(c *archive.Catalog) error { _, err := c.Plan(ms); return err })
	case 1:
		return covering[0], ms, nil
	}
	return nil, 0, fmt.Errorf("%d histories cover %s; %w%s", len(covering), archive.FormatTime(ms), ErrAmbiguousHistory, describe(covering))
}

// chooseLatest returns the history with the newest restorable time, unless another cluster was running beside it.
func (q Request) chooseLatest(catalogs []*archive.Catalog) (*archive.Catalog, int64, error) {
	restorable := slices.DeleteFunc(slices.Clone(catalogs), func(c *archive.Catalog) bool { return len(c.Times()) == 0 })
	if len(restorable) == 0 {
		return nil, 0, refusals(catalogs, func(c *archive.Catalog) error { _, err := c.Latest(); return err })
	}
	newest := restorable[0]
	for _, c := range restorable {
		if lastMS(c) >= lastMS(newest) {
			newest = c
		}
	}
	if slices.ContainsFunc(restorable, func(c *archive.Catalog) bool { return c != newest && c.ActiveMS() > newest.History.StartMS }) {
		return nil, 0, fmt.Errorf("several histories were written at the same time; %w%s", ErrAmbiguousHistory, describe(restorable))
	}
	ms, err := newest.Latest()
	if err != nil {
		return nil, 0, err
	}
	if newest.ActiveMS()-ms > maxLatestLag.Milliseconds() {
		q.Warnf("the latest restorable time is %s, but a part of the cluster archived until %s; see the gaps in 'carillon backup list'",
			archive.FormatTime(ms), archive.FormatTime(newest.ActiveMS()))
	}
	for _, c := range catalogs[slices.Index(catalogs, newest)+1:] {
		if _, err := c.Latest(); len(c.Times()) == 0 {
			q.Warnf("the newer history %s is not used: %v", c.History.ID, err)
		}
	}
	return newest, ms, nil
}

// lastMS returns the newest restorable time of a history that has one.
func lastMS(c *archive.Catalog) int64 {
	times := c.Times()
	return times[len(times)-1].ToMS
}

// refusals joins the reasons why each history cannot be used.
func refusals(catalogs []*archive.Catalog, reason func(*archive.Catalog) error) (err error) {
	if len(catalogs) == 1 {
		return reason(catalogs[0])
	}
	for _, c := range catalogs {
		err = errors.Join(err, fmt.Errorf("history %s: %w", c.History.ID, reason(c)))
	}
	return err
}

// describe lists histories, to be appended to a sentence.
func describe(catalogs []*archive.Catalog) string {
	var parts []string
	for _, c := range catalogs {
		if times := c.Times(); len(times) > 0 {
			parts = append(parts, fmt.Sprintf("%s (cluster %s, %s to %s)",
				c.History.ID, c.History.ClusterID, archive.FormatTime(times[0].FromMS), archive.FormatTime(lastMS(c))))
		}
	}
	if parts == nil {
		return ""
	}
	return ": " + strings.Join(parts, ", ")
}
