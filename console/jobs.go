package console

import (
	"slices"
	"strings"

	v1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// maxRowLabels is the number of labels that a row of a list shows.
const maxRowLabels = 3

// jobList is the data of the pages "jobs" and "recurring".
type jobList struct {
	listing
	Jobs        []jobRow
	IsRecurring bool
}

// jobRow is a job in the part "job-table".
type jobRow struct {
	*v1.Job
	Words string
	// Chips are the first labels, as key=value. MoreLabels counts the rest.
	Chips      []string
	MoreLabels int
	// PausedThrough names the pauses of a queue, tenant or rule that stop the job.
	PausedThrough string
}

func jobRows(jobs []*v1.Job) (rows []jobRow) {
	for _, job := range jobs {
		chips := labelChips(job.Labels, false)
		row := jobRow{Job: job, Words: describeSchedule(job.Schedule), MoreLabels: max(len(chips)-maxRowLabels, 0)}
		if job.Schedule.GetAt() != nil {
			row.Words = "Once" // the other columns have the time, in the visitor's zone
		}
		row.Chips = chips[:len(chips)-row.MoreLabels]
		var pauses []string
		for _, pause := range job.StoppedBy {
			pauses = append(pauses, strings.Replace(pause, ":", " ", 1))
		}
		row.PausedThrough = strings.Join(pauses, ", ")
		rows = append(rows, row)
	}
	return rows
}

func jobsPage(r *request) error {
	list, title := jobList{IsRecurring: r.name == "recurring"}, "Jobs"
	if list.IsRecurring {
		title, list.searchesLong = "Recurring jobs", true
	}
	state, err := enumFilter[v1.JobState](r.value("state"), "state")
	for i, tab := range enumOptions("All", state) {
		list.addTab(r, tab.Name, tab.Value, state.Descriptor().Values().Get(i).Number() == state.Number())
	}
	req := &v1.ListJobsRequest{
		Tenant: r.tenant, State: state, WithLastRun: true, Recurring: list.IsRecurring,
		Search:      list.filter(r, listFilter{Name: "search", Label: "Contains", Placeholder: "key, task, command"}),
		IdPrefix:    list.filter(r, listFilter{Name: "prefix", Label: "ID starts with"}),
		Queue:       list.filter(r, listFilter{Name: "queue", Label: "Queue"}),
		Label:       list.labelFilter(r, listFilter{Name: "label", Label: "Label"}),
		NewestFirst: list.orderFilter(r, "Newest first"),
	}
	if err == nil {
		var jobs []*v1.Job
		jobs, err = listJobs(r, &list.listing, req)
		list.Jobs = jobRows(jobs)
	}
	return list.render(r, "jobs", title, &list, err)
}

func listJobs(r *request, l *listing, req *v1.ListJobsRequest) ([]*v1.Job, error) {
	req.WithSummary, l.isTextSearch = true, req.Search != ""
	l.searchesLong = l.searchesLong || l.isTextSearch
	jobs, err := fillPage(r, l, func(token string, size int32) ([]*v1.Job, string, error) {
		req.PageToken, req.PageSize = token, size
		res, err := callForNames(r, r.api.Jobs.ListJobs, req)
		l.noteReach(res)
		return res.GetJobs(), res.GetNextPageToken(), err
	})
	if !req.NewestFirst {
		slices.SortStableFunc(jobs, func(a, b *v1.Job) int { return strings.Compare(a.Id, b.Id) })
	}
	return jobs, err
}
