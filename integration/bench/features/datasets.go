//go:build linux

package main

import (
	"context"
	"encoding/json"
	"fmt"
	"strings"
	"time"
)

// dataset is the contents of a node that several rows read.
type dataset struct {
	name    string
	isLarge bool
	load    func(context.Context, *trial) error
}

// prepare starts a node and stores the dataset in it.
func (d *dataset) prepare(ctx context.Context, s *servers) error {
	t := &trial{servers: s, via: golang}
	if err := t.startNode(ctx); err != nil {
		return err
	}
	return d.load(ctx, t)
}

// taskJob returns the JSON of a job for one of the programs' tasks. Each of fields is a further member.
func taskJob(task, arguments string, fields ...string) string {
	members := append([]string{`"headers": {"handler": "` + task + `"}`, `"payloadJson": ` + arguments}, fields...)
	return "{" + strings.Join(members, ", ") + "}"
}

// emptyJob is a job for the task that does nothing.
func emptyJob(fields ...string) string { return taskJob("empty", `{"text": ""}`, fields...) }

func dailyJob(id string, i int) string {
	return emptyJob(`"id": "`+id+`"`, fmt.Sprintf(`"schedule": {"cron": {"lines": ["%d %d * * *"]}}`, i%60, i%24), `"queue": "reports"`)
}

// store creates jobs in batches.
func (t *trial) store(ctx context.Context, count int, job func(i int) string) error {
	for i := 0; i < count; {
		var items []string
		for size := 0; i < count && len(items) < 1000 && size < 1<<20; i++ {
			item := `{"job": ` + job(i) + "}"
			items, size = append(items, item), size+len(item)
		}
		response, err := t.call(ctx, "POST /v1/jobs:batchCreate", `{"items": [`+strings.Join(items, ",")+"]}")
		if err != nil {
			return err
		}
		if _, problem, isRefused := strings.Cut(response, `"error"`); isRefused {
			return fmt.Errorf("a job was refused%.200s", problem)
		}
	}
	return nil
}

// workOff runs a worker until the server has seen a total number of attempts end.
func (t *trial) workOff(ctx context.Context, total int) error {
	defer t.stopClients()
	if err := t.startWorker(ctx, "100", "--capture-logs"); err != nil {
		return err
	}
	_, err := t.watch(ctx, func(c counts) int { return total - int(c.succeeded+c.failedAttempts) }, 0)
	return err
}

// history has the daily job "report" with successful runs, and other jobs that finished after them.
func history(runs, others int, isLarge bool) *dataset {
	name := fmt.Sprint(runs, "-runs")
	if others > 0 {
		name += fmt.Sprint("-", others, "-others")
	}
	return &dataset{name, isLarge, func(ctx context.Context, t *trial) error {
		report := emptyJob(`"id": "report"`, `"schedule": {"cron": {"lines": ["0 0 * * *"]}}`)
		if _, err := t.call(ctx, "POST /v1/jobs", report); err != nil {
			return err
		}
		today := time.Now().UTC().Truncate(24 * time.Hour)
		backfill := fmt.Sprintf(`{"from": %q, "to": %q, "maxOccurrences": %d}`,
			today.AddDate(0, 0, 1-runs).Format(time.RFC3339), today.Format(time.RFC3339), runs)
		if _, err := t.call(ctx, "POST /v1/jobs/report/backfill", backfill); err != nil {
			return err
		}
		if err := t.workOff(ctx, runs); err != nil {
			return err
		}
		if err := t.store(ctx, others, func(int) string { return emptyJob() }); err != nil {
			return err
		}
		return t.workOff(ctx, runs+others)
	}}
}

// settings has queues or tenants with the names n0, n1 and so on.
func settings(kind string, count int) *dataset {
	return &dataset{fmt.Sprint(count, "-", kind), count >= 1000, func(ctx context.Context, t *trial) error {
		for i := range count {
			if _, err := t.call(ctx, "POST /v1/"+kind, fmt.Sprintf(`{"name": "n%d"}`, i)); err != nil {
				return err
			}
		}
		return nil
	}}
}

const smallCatalog = 1000

// catalog has jobs in all states: 5 % are dead letters, 30 % have succeeded, 15 % are ready, 40 % are due over the next two weeks and
// 10 % recur daily. The further job "logged" has logged a line for every 100 jobs.
func catalog(total int) *dataset {
	return &dataset{fmt.Sprint(total, "-jobs"), total > smallCatalog, func(ctx context.Context, t *trial) error {
		id := func(prefix string, i int) string {
			return fmt.Sprintf(`"id": "%s-%d", "labels": {"team": "t%d"}`, prefix, i, i%50)
		}
		dead, succeeded := total/20, total*3/10
		for _, part := range []struct {
			count int
			job   func(int) string
		}{
			{dead, func(i int) string { return taskJob("fail", fmt.Sprintf(`{"n": %d}`, i), id("dead", i)) }},
			{succeeded, func(i int) string { return emptyJob(id("done", i)) }},
			{1, func(int) string { return taskJob("log", fmt.Sprintf(`{"n": %d}`, total/100), `"id": "logged"`) }},
			{total * 3 / 20, func(i int) string { return emptyJob(id("ready", i), `"queue": "mail"`) }},
			{total * 4 / 10, func(i int) string {
				return emptyJob(id("later", i), fmt.Sprintf(`"queue": "q%d", "schedule": {"delay": "%ds"}`, i%20, 3600+i*7919%1_200_000))
			}},
			{total / 10, func(i int) string { return dailyJob(fmt.Sprint("daily-", i), i) }},
		} {
			if err := t.store(ctx, part.count, part.job); err != nil {
				return err
			}
		}
		return t.workOff(ctx, dead+succeeded+1)
	}}
}

// withExecutionID replaces {execution} in a command or route with the id of the execution of the catalog's job "logged".
func (t *trial) withExecutionID(ctx context.Context, text string) (string, error) {
	if !strings.Contains(text, "{execution}") {
		return text, nil
	}
	response, err := t.call(ctx, "GET /v1/jobs/logged/wait", "")
	if err != nil {
		return "", err
	}
	var waited struct{ Execution struct{ ID string } }
	err = json.Unmarshal([]byte(response), &waited)
	return strings.ReplaceAll(text, "{execution}", waited.Execution.ID), err
}
