package reconcile

import (
	"fmt"
	"maps"
	"math"
	"slices"
	"strings"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/carillon-scheduler/carillon/cron/schedule"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

const stuckAfter = 5 * minute

// grants lists what a caller may read as "tenant/queue". If it is nil, the caller may read everything.
type grants []string

func (g grants) MayReadTenant(tenant string) bool {
	return g == nil || slices.ContainsFunc(g, func(one string) bool { return strings.HasPrefix(one, tenant+"/") })
}

func (g grants) MayRead(tenant, queue string) bool {
	return g == nil || slices.Contains(g, tenant+"/"+queue)
}

// query selects everything from start until now.
func (s *shard) query() Query {
	return Query{
		FromMS: start, ToMS: s.now, NowMS: s.now, StuckAfterMS: stuckAfter, MinRetentionMS: hour, Calendar: schedule.Builtin(), Access: grants(nil),
	}
}

func limitsOf(work, gaps int) Limits {
	return Limits{Work: work, Gaps: gaps, OutOfTime: func() bool { return false }}
}

var unlimited = limitsOf(math.MaxInt, math.MaxInt)

// page returns one page, and the next cursor after it has been encoded and parsed.
func (s *shard) page(q Query, limits Limits, from Cursor) (*carillonv1.ReconcileResponse, *Cursor) {
	s.t.Helper()
	p := NewPage(q, limits)
	if from == (Cursor{}) {
		p.CheckDeletedTenants(s.rows)
	}
	next, err := p.CheckShard(s.rows, from)
	if err == nil && next != nil {
		*next, err = ParseCursor(next.Append(nil))
	}
	if err != nil {
		s.t.Fatal(err)
	}
	if next != nil && *next == from {
		s.t.Fatalf("the page at %+v made no progress", from)
	}
	return p.Report(), next
}

func (s *shard) pages(q Query, limits Limits) (pages []*carillonv1.ReconcileResponse) {
	s.t.Helper()
	for next := (&Cursor{}); next != nil; {
		var page *carillonv1.ReconcileResponse
		page, next = s.page(q, limits, *next)
		pages = append(pages, page)
	}
	return pages
}

func shortName(value fmt.Stringer, prefix string) string {
	return strings.ToLower(strings.TrimPrefix(value.String(), "RECONCILE_"+prefix+"_"))
}

// totals describes the sum of some pages, for example "checked=3 missing=1 unknown:retention=2".
func totals(pages ...*carillonv1.ReconcileResponse) string {
	counts := map[string]uint64{}
	for _, p := range pages {
		counts["checked"] += p.CheckedCount
		for kind, n := range map[string]uint64{
			"missing": p.MissingCount, "duplicate": p.DuplicateCount, "stuck": p.StuckCount, "unexpected": p.UnexpectedCount,
		} {
			if n > 0 {
				counts[kind] += n
			}
		}
		for _, w := range p.Waiting {
			counts["waiting:"+shortName(w.Reason, "WAIT_REASON")] += w.Count
		}
		for _, u := range p.Unknown {
			counts["unknown:"+shortName(u.Reason, "UNKNOWN_REASON")] += u.Count
		}
	}
	var parts []string
	for _, name := range slices.Sorted(maps.Keys(counts)) {
		parts = append(parts, fmt.Sprintf("%s=%d", name, counts[name]))
	}
	return strings.Join(parts, " ")
}

func sinceStart(t *timestamppb.Timestamp) time.Duration { return t.AsTime().Sub(time.UnixMilli(start)) }

// describe returns a gap such as "missing t/job 3m0s..5m0s: detail". Its times are relative to start.
func describe(g *carillonv1.ReconcileGap) string {
	times := sinceStart(g.Time).String()
	if g.Until != nil {
		times += ".." + sinceStart(g.Until).String()
	}
	return fmt.Sprintf("%s %s/%s %s: %s", shortName(g.Kind, "GAP_KIND"), g.Tenant, g.JobId, times, g.Detail)
}

// reconcile returns the report on a query, after checking that small pages add up to the same totals.
func (s *shard) reconcile(q Query) *carillonv1.ReconcileResponse {
	s.t.Helper()
	whole, _ := s.page(q, unlimited, Cursor{})
	if got := totals(s.pages(q, limitsOf(10, 1))...); got != totals(whole) {
		s.t.Errorf("small pages add up to %q, but a single page has %q", got, totals(whole))
	}
	return whole
}

// expectOf checks the totals of a query's report and the beginning of each gap's description.
func (s *shard) expectOf(q Query, want string, gaps ...string) *carillonv1.ReconcileResponse {
	s.t.Helper()
	report := s.reconcile(q)
	var got []string
	for _, g := range report.Gaps {
		got = append(got, describe(g))
	}
	if totals(report) != want || !slices.EqualFunc(got, gaps, strings.HasPrefix) {
		s.t.Errorf("got %q with the gaps %q\nwant %q with %q", totals(report), got, want, gaps)
	}
	return report
}

func (s *shard) expect(want string, gaps ...string) *carillonv1.ReconcileResponse {
	s.t.Helper()
	return s.expectOf(s.query(), want, gaps...)
}
