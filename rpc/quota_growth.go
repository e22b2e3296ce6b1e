package rpc

import (
	"context"
	"slices"
	"strings"

	"github.com/carillon-scheduler/carillon/fsm/keys"
	"github.com/carillon-scheduler/carillon/fsm/query"
	"github.com/carillon-scheduler/carillon/fsm/rows"
	"github.com/carillon-scheduler/carillon/internal/api/idhash"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
	"github.com/carillon-scheduler/carillon/shard"
	"github.com/carillon-scheduler/carillon/shard/reads"
)

// This file decides whether a command adds data. It reads a shard only while the storage is full. The repetition of an accepted command
// adds nothing, so it passes and gets its original result.

// dataFields are the fields of a job that hold its data. The others are settings, which can always be changed.
var dataFields = []string{"payload", "headers", "steps", "labels"}

func isDataField(name string) bool { return slices.Contains(dataFields, name) }

// growth reports whether a command would add data to the rows of its job.
type growth func(rows.Reader) bool

// refusal returns why a command must not be proposed, or "".
func (g *quotaGate) refusal(ctx context.Context, shardID uint32, cmd *storagev1.Command) (full string, err error) {
	switch {
	case cmd.Signal != nil:
		id, err := keys.ParseExecutionID(cmd.Signal.ExecutionId)
		if err != nil {
			return "", err
		}
		return g.refuseIf(ctx, shardID, keys.JobRef{Tenant: id.Tenant, JobID: id.JobID}, func(r rows.Reader) bool {
			return reads.IsUnawaitedSignal(r, id, cmd.Signal.Name)
		})
	case cmd.UpdateJob != nil && slices.ContainsFunc(cmd.UpdateJob.Fields, isDataField):
		u := cmd.UpdateJob
		job := keys.JobRef{Tenant: u.Tenant, JobID: u.JobId}
		return g.refuseIf(ctx, shardID, job, func(r rows.Reader) bool {
			isRepeated := query.RecordedUpdate(r, u.Tenant, u.JobId, u.IdempotencyKey, u.Hash) != nil
			return !isRepeated && jobGrows(r, job, u.Fields, u.Template, u.Labels)
		})
	case cmd.PutJob != nil:
		c := cmd.PutJob.Job
		job := keys.JobRef{Tenant: c.Tenant, JobID: c.JobId}
		return g.refuseIf(ctx, shardID, job, func(r rows.Reader) bool { return jobGrows(r, job, dataFields, c.Template, c.Labels) })
	case len(cmd.RequeueDead.GetOrder().GetPayload()) > 0:
		return g.requeueRefusal(ctx, shardID, cmd.RequeueDead)
	case len(cmd.UndeleteJobs.GetItems()) > 0: // its handler proposes nothing for jobs that are already back
		return g.storageFull(shardID, cmd.UndeleteJobs.Items[0].Tenant), nil
	}
	return "", nil
}

// refuseIf returns why the storage of a job is full, if it is and the command would add to it.
func (g *quotaGate) refuseIf(ctx context.Context, shardID uint32, job keys.JobRef, grows growth) (full string, err error) {
	full = g.storageFull(shardID, job.Tenant)
	if full == "" {
		return "", nil
	}
	isGrowing, err := reads.OfJob(ctx, g.next.Source, job, false, func(r rows.Reader) (bool, error) { return grows(r), nil })
	if !isGrowing {
		return "", err
	}
	return full, err
}

// jobGrows reports whether replacing the given fields makes a job larger. The state machine decides about a job that does not exist.
func jobGrows(r rows.Reader, job keys.JobRef, fields []string, t *storagev1.Template, labels []*storagev1.KeyValue) bool {
	view, _ := query.GetJob(r, job.Tenant, job.JobID)
	stored := view.Job.GetTemplate()
	if stored == nil || view.State == storagev1.JobState_JOB_STATE_DELETED {
		return false
	}
	return dataBytes(fields, t.GetPayload(), t, labels) > dataBytes(fields, view.Payload, stored, view.Job.Labels)
}

func dataBytes(fields []string, payload []byte, t *storagev1.Template, labels []*storagev1.KeyValue) (size int) {
	for _, field := range fields {
		switch field {
		case "payload":
			size += len(payload) + len(t.GetPayloadRef())
		case "headers":
			size += (&storagev1.Template{Headers: t.GetHeaders()}).SizeVT()
		case "steps":
			size += (&storagev1.Template{Steps: t.GetSteps()}).SizeVT()
		case "labels":
			size += (&storagev1.Job{Labels: labels}).SizeVT()
		}
	}
	return size
}

// debounceGrows compares a create with the newest job of its debounce key, which sorts first.
func debounceGrows(c *storagev1.CreateJob) growth {
	return func(r rows.Reader) bool {
		prefix := idhash.KeyPrefix(idhash.TagOf(c.DebounceKey), c.Template.Queue, "", c.DebounceKey)
		newest := query.JobRowsFrom(r, keys.JobRef{Tenant: c.Tenant, JobID: prefix}, 1)
		if len(newest) == 0 || newest[0].Tenant != c.Tenant || !strings.HasPrefix(newest[0].JobID, prefix) {
			return false
		}
		return jobGrows(r, keys.JobRef{Tenant: c.Tenant, JobID: newest[0].JobID}, dataFields, c.Template, c.Labels)
	}
}

// requeueRefusal refuses a requeue that would give one of its dead letters a larger payload.
func (g *quotaGate) requeueRefusal(ctx context.Context, shardID uint32, c *storagev1.RequeueDead) (full string, err error) {
	for _, text := range c.ExecutionIds {
		id, err := keys.ParseExecutionID(text)
		if err != nil {
			return "", err
		}
		full, err := g.refuseIf(ctx, shardID, keys.JobRef{Tenant: id.Tenant, JobID: id.JobID}, func(r rows.Reader) bool {
			e, _, _ := query.Find(r, text)
			if e.GetState() != storagev1.ExecutionState_EXECUTION_STATE_DEAD {
				return false
			}
			payload, _ := rows.Payload(r, e.Tenant, e.JobId, e.Incarnation, e.Template)
			return len(c.Order.Payload) > len(payload)
		})
		if full != "" || err != nil {
			return full, err
		}
	}
	return "", nil
}

// taskRefusal refuses to start a requeue by filter that stores a payload for each dead letter.
func (g *quotaGate) taskRefusal(ctx context.Context, task *storagev1.StartTask) (full string, err error) {
	if len(task.Order.GetPayload()) == 0 {
		return "", nil
	}
	return shard.WithMap(g.next.Source, func(m *shard.Map) (string, error) {
		for _, id := range m.Shards() {
			full := g.storageFull(id, task.Filter.GetTenant())
			if full == "" {
				continue
			}
			hasStarted, err := shard.Read(ctx, g.next.Source, id, false, func(r rows.Reader) (bool, error) {
				return rows.ReadTask(r, task.Id) != nil, nil
			})
			if err != nil || !hasStarted {
				return full, err
			}
		}
		return "", nil
	})
}
