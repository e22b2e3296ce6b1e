package jobs

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"slices"
	"strings"
	"time"

	"github.com/carillon-scheduler/carillon/cli/internal/cmd"
	"github.com/carillon-scheduler/carillon/cli/internal/output"
	"github.com/carillon-scheduler/carillon/client"
	"github.com/carillon-scheduler/carillon/internal/api/paging"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// The limits of the search for what a missing id may have meant.
const (
	maxSuggestions     = 3
	maxSuggestionPages = 5
)

// searchAfterKey is how long a search looks for other matches after the last job with exactly that key.
const searchAfterKey = 500 * time.Millisecond

// searchJobs iterates over the matches of a search. It gives up with a warning after half of --timeout, so that what it has found is
// still printed. Without that flag, it gives up sooner once it has found the text as a key.
func searchJobs(ctx context.Context, c *cmd.Call, req *carillonv1.ListJobsRequest) iter.Seq2[*carillonv1.Job, error] {
	limit := c.Duration("timeout") / 2
	return paging.Items(func(yield func(*carillonv1.ListJobsResponse, error) bool) {
		start := time.Now()
		for page, err := range paging.Pages(ctx, c.Client.ListJobsPage, req) {
			if !yield(page, err) {
				return
			}
			hasKey := func(job *carillonv1.Job) bool { return job.GetSummary().GetKey() == req.Search }
			if !c.IsSet("timeout") && slices.ContainsFunc(page.GetJobs(), hasKey) {
				limit = min(c.Duration("timeout")/2, time.Since(start)+searchAfterKey)
			}
			if page.GetNextPageToken() != "" && time.Since(start) > limit {
				c.Print.Warnf("the search is incomplete, so more jobs may match; raise --timeout, or add --recurring or --prefix")
				return
			}
		}
	}, (*carillonv1.ListJobsResponse).GetJobs)
}

// withSuggestions makes the commands that take a job's id suggest others when there is no such job.
func withSuggestions(commands []*cmd.Command) []*cmd.Command {
	for _, command := range commands {
		if !strings.HasPrefix(strings.TrimPrefix(command.ArgsUsage, "["), "ID") {
			continue
		}
		switch action := command.Action.(type) {
		case cmd.Read:
			command.Action = cmd.Read(func(ctx context.Context, c *cmd.Call) error { return suggestJobs(ctx, c, action(ctx, c)) })
		case cmd.Remote:
			command.Action = cmd.Remote(func(ctx context.Context, c *cmd.Call) error { return suggestJobs(ctx, c, action(ctx, c)) })
		}
	}
	return commands
}

// suggestJobs adds to a not-found error the jobs whose id is the argument behind a {tag}, or whose key it is.
func suggestJobs(ctx context.Context, c *cmd.Call, err error) error {
	text := c.Args().First()
	if !errors.Is(err, client.ErrNotFound) || text == "" || strings.HasPrefix(text, "{") {
		return err
	}
	ids, isComplete := findTagged(ctx, c, text)
	search := "carillon jobs list --search " + output.ShellWords(text)
	switch {
	case len(ids) > maxSuggestions:
		return fmt.Errorf("%w (did you mean %s?); to see more, run: %s", err, strings.Join(ids[:maxSuggestions], " or "), search)
	case len(ids) > 0:
		return fmt.Errorf("%w (did you mean %s?)", err, strings.Join(ids, " or "))
	case !isComplete:
		return fmt.Errorf("%w; a job with a key has a {tag} before its ID, so try: %s", err, search)
	}
	return err
}

// findTagged returns ids that are quoted for a shell. A failed search counts as complete, since it is not worth recommending.
func findTagged(ctx context.Context, c *cmd.Call, text string) (ids []string, isComplete bool) {
	req := &carillonv1.ListJobsRequest{Tenant: c.Tenant, IdPrefix: "{", Search: text, Stale: c.Stale, MaxStaleness: c.MaxStaleness}
	pages := 0
	for page := range paging.Pages(ctx, c.Client.ListJobsPage, req) {
		for _, job := range page.GetJobs() {
			if strings.HasSuffix(job.GetId(), "}"+text) || job.GetSummary().GetKey() == text {
				ids = append(ids, output.ShellWords(job.GetId()))
			}
		}
		if pages++; len(ids) > maxSuggestions || pages == maxSuggestionPages {
			return ids, page.GetNextPageToken() == ""
		}
	}
	return ids, true
}
