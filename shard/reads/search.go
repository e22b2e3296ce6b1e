package reads

import (
	"context"
	"slices"
	"strconv"
	"strings"

	"github.com/carillon-scheduler/carillon/fsm/keys"
	"github.com/carillon-scheduler/carillon/fsm/query"
	"github.com/carillon-scheduler/carillon/fsm/rows"
	"github.com/carillon-scheduler/carillon/internal/api/idhash"
	"github.com/carillon-scheduler/carillon/internal/text/jobtitle"
	"github.com/carillon-scheduler/carillon/shard"
)

// maxSearchedJobs bounds the jobs that one page of a search examines in a shard, in each stage.
const maxSearchedJobs = 1_000

// Search selects the jobs whose id or summary contains a text. The zero value selects all.
type Search struct {
	Text string
	// MayMatch is asked before a task or command in a queue is compared with the text.
	MayMatch func(queue string) bool
}

// keep returns the jobs that match, in their order.
func (q Search) keep(r rows.Reader, views []query.JobView) []query.JobView {
	if q.Text == "" {
		return views
	}
	text := strings.ToLower(q.Text)
	undecided := slices.DeleteFunc(slices.Clone(views), func(v query.JobView) bool {
		d := definitionOf(v.JobID, v.Job, v.Job.Template)
		return d.PublicContains(text)
	})
	rejected := map[string]bool{}
	readDefinitions(r, undecided, func(i int, d jobtitle.Definition) {
		matches := (d.Handler != "" || d.IsCommand()) && q.MayMatch(d.Queue) && d.ProtectedContains(text)
		rejected[undecided[i].JobID] = !matches
	})
	return slices.DeleteFunc(views, func(v query.JobView) bool { return rejected[v.JobID] })
}

// searchStage is a subset of a tenant's jobs that can be read without the others.
type searchStage struct {
	idPrefix  string
	recurring bool
	// tag is set if the jobs are all in the shard of that {tag}.
	tag string
}

// stages puts the direct lookups first, and then the kinds of job that a mass of plain one-shot jobs would bury. A job belongs to the
// first stage that has it. Page tokens begin with a stage's index.
func (q Search) stages() []searchStage {
	tag := idhash.TagOf(q.Text)
	return []searchStage{{idPrefix: tag, tag: tag}, {idPrefix: q.Text}, {recurring: true}, {idPrefix: "{"}, {}}
}

func (s searchStage) has(v query.JobView) bool {
	return strings.HasPrefix(v.JobID, s.idPrefix) && (!s.recurring || v.Job.Schedule.GetEvery() != nil || v.Job.Schedule.GetCron() != nil)
}

// hasAll reports whether the stage has every job that f can match.
func (s searchStage) hasAll(f query.JobQuery) bool {
	return strings.HasPrefix(f.Where.IdPrefix, s.idPrefix) && (!s.recurring || f.Recurring)
}

// narrow restricts a filter to the stage. ok is false if no job can be in both.
func (s searchStage) narrow(f query.JobQuery) (_ query.JobQuery, ok bool) {
	if f.Recurring = f.Recurring || s.recurring; strings.HasPrefix(s.idPrefix, f.Where.IdPrefix) {
		f = f.WithIDPrefix(s.idPrefix)
	}
	return f, s.hasAll(f)
}

// readStage is query.ListJobs for the matches that are in no earlier stage.
func (q Search) readStage(r rows.Reader, f query.JobQuery, earlier []searchStage, from []byte, limit int) ([]query.JobView, []byte) {
	views, next := query.ListJobs(r, f, from, maxSearchedJobs, maxRowsPerPage)
	views = q.keep(r, slices.DeleteFunc(views, func(v query.JobView) bool {
		return slices.ContainsFunc(earlier, func(s searchStage) bool { return s.has(v) })
	}))
	if len(views) > limit {
		return views[:limit], keys.Job(f.Where.Tenant, views[limit].JobID)
	}
	return views, next
}

// searchJobs is ListJobs with a text. A page continues with the next stage for as long as it completes them.
func searchJobs[T any](
	ctx context.Context, s shard.Source, f query.JobQuery, q Search, withLastRun bool, p Paging, show func(Job) T,
) (jobs []T, next string, err error) {
	stages, first := q.stages(), 0
	stages = stages[:1+slices.IndexFunc(stages, func(s searchStage) bool { return s.hasAll(f) })]
	if p.Token != "" {
		if first, err = strconv.Atoi(p.Token[:1]); err != nil || first >= len(stages) {
			return nil, "", shard.ErrPageToken
		}
		p.Token = p.Token[1:]
	}
	for i := first; i < len(stages); i, p.Token = i+1, "" {
		narrowed, ok := stages[i].narrow(f)
		if !ok {
			continue
		}
		index := strconv.Itoa(i)
		if p.Limit == 0 {
			return jobs, index, nil
		}
		list, only := jobList("jobs"+ifSet("search", index+q.Text), f), keys.JobRef{Tenant: f.Where.Tenant, JobID: stages[i].tag}
		found, next, err := concat(ctx, s, list, only, p, func(r rows.Reader, from []byte, limit int) ([]T, []byte) {
			views, next := q.readStage(r, narrowed, stages[:i], from, limit)
			return showJobs(r, views, next, withLastRun, p, show)
		})
		if err != nil {
			return nil, "", err
		}
		if jobs, p.Limit = append(jobs, found...), p.Limit-len(found); next != "" {
			return jobs, index + next, nil
		}
	}
	return jobs, "", nil
}
