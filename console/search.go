package console

import (
	"slices"
	"strings"

	"connectrpc.com/connect/v2"
	"golang.org/x/sync/errgroup"

	v1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

const (
	// maxSearchedTenants limits the other tenants in which a search looks for a job id, and searchConcurrency its calls at one time.
	maxSearchedTenants = 20
	searchConcurrency  = 5
	// executionIDSeparator is in every execution id, and in no job id.
	executionIDSeparator = "~"
)

// searchResult is the data of the page "search".
type searchResult struct {
	listing
	Query string
	// IsExecutionID is set if the query has the form of an execution id, and IsLabel if it has that of a label.
	IsExecutionID, IsLabel bool
	// Elsewhere holds the jobs with the id in other tenants, and Matches the jobs of this tenant whose id or summary contains the query.
	Elsewhere, Matches []jobRow
	// Searched counts the other tenants that were searched, and HasUnsearched is set if the visitor may read more.
	Searched      int
	HasUnsearched bool
	// Sequence is the address of the sequence whose key is the query, if there is one.
	Sequence string
}

// searchPage goes straight to what the query identifies, or else lists what comes close.
func searchPage(r *request) error {
	// Ids are often pasted with the quotes that they have in a log or in JSON.
	query := r.value("q")
	if !strings.Contains(query, "=") {
		query = strings.Trim(query, "\"'`")
	}
	result := &searchResult{Query: query, IsExecutionID: strings.Contains(query, executionIDSeparator)}
	var address string
	var err error
	if result.IsExecutionID {
		address, err = findExecution(r, query)
	}
	switch {
	case address != "", err != nil, query == "":
	case strings.Contains(query, "="):
		// Keys and commands can look like a label.
		if result.IsLabel = true; result.findMatches(r) != nil || len(result.Matches) == 0 && result.IsFirst {
			address = r.link("jobs", "label", query)
		}
	default:
		address, err = result.findJob(r)
	}
	if err != nil {
		return err
	}
	if address != "" {
		redirect(r.w, address)
		return nil
	}
	result.Sequence = findSequence(r, query)
	return r.render("search", "Search", result)
}

// isNoMatch reports whether the error of a lookup means that the visitor has nothing to see under that id.
func isNoMatch(err error) bool {
	code := connect.CodeOf(err)
	return code == connect.CodeNotFound || code == connect.CodeInvalidArgument || code == connect.CodePermissionDenied
}

// findExecution returns the address of an execution's page, or "".
func findExecution(r *request, id string) (string, error) {
	res, err := callRedacted(r, r.api.Executions.GetExecution, &v1.GetExecutionRequest{Id: id})
	switch {
	case err == nil:
		return r.link("execution", "tenant", res.Execution.Tenant, "id", id), nil
	case isNoMatch(err):
		return "", nil
	}
	return "", err
}

// findJob returns the address of the job in the current tenant. If there is none, it fills in the result.
func (s *searchResult) findJob(r *request) (string, error) {
	_, err := callRedacted(r, r.api.Jobs.GetJob, &v1.GetJobRequest{Tenant: r.tenant, Id: s.Query})
	switch {
	case err == nil:
		return r.link("job", "id", s.Query), nil
	case connect.CodeOf(err) == connect.CodeInvalidArgument: // it is not an id
		s.Problem = problemOf(s.findMatches(r))
		return "", nil
	case !isNoMatch(err):
		return "", err
	}
	others := slices.DeleteFunc(slices.Clone(r.tenants), func(name string) bool { return name == r.tenant })
	s.Searched, s.HasUnsearched = min(len(others), maxSearchedTenants), len(others) > maxSearchedTenants

	var group errgroup.Group
	group.SetLimit(searchConcurrency)
	group.Go(func() error { return s.findMatches(r) })
	found := make([]*v1.Job, s.Searched)
	for i := range found {
		group.Go(func() error {
			res, err := callRedacted(r, r.api.Jobs.GetJob, &v1.GetJobRequest{Tenant: others[i], Id: s.Query})
			found[i] = res.GetJob()
			return unlessNoMatch(err)
		})
	}
	// What was found is worth showing even if a shard is unavailable.
	s.Problem = problemOf(group.Wait())
	s.Elsewhere = jobRows(slices.DeleteFunc(found, func(job *v1.Job) bool { return job == nil }))
	return "", nil
}

// findMatches searches the jobs of the current tenant.
func (s *searchResult) findMatches(r *request) error {
	jobs, err := listJobs(r, &s.listing, &v1.ListJobsRequest{Tenant: r.tenant, Search: s.Query, WithLastRun: true})
	if s.Matches = jobRows(jobs); connect.CodeOf(err) == connect.CodePermissionDenied {
		return nil
	}
	return err
}

func unlessNoMatch(err error) error {
	if isNoMatch(err) {
		return nil
	}
	return err
}
