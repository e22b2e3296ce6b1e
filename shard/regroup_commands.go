package shard

import (
	"github.com/carillon-scheduler/carillon/fsm/keys"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// slotsOf returns the slot of each item of a command about jobs or leases. It returns nil for a command about a whole shard.
func slotsOf(c *storagev1.Command) []uint16 {
	switch {
	case c.CreateJobs != nil:
		return each(c.CreateJobs.Items, jobSlot)
	case c.UndeleteJobs != nil:
		return each(c.UndeleteJobs.Items, jobSlot)
	case c.Heartbeats != nil:
		return each(c.Heartbeats.Items, executionSlot)
	case c.Completions != nil:
		return each(c.Completions.Items, executionSlot)
	case c.JournalWrites != nil:
		return each(c.JournalWrites.Items, executionSlot)
	case c.Signal != nil:
		return []uint16{executionSlot(c.Signal)}
	case c.RequeueDead != nil:
		return each(c.RequeueDead.ExecutionIds, slotOfID)
	case c.PurgeDead != nil:
		return each(c.PurgeDead.ExecutionIds, slotOfID)
	case c.UpdateJob != nil:
		return []uint16{jobSlot(c.UpdateJob)}
	case c.PutJob != nil:
		return []uint16{jobSlot(c.PutJob.Job)}
	case c.DeleteJob != nil:
		return []uint16{jobSlot(c.DeleteJob)}
	case c.TriggerJob != nil:
		return []uint16{jobSlot(c.TriggerJob)}
	case c.StartBackfill != nil:
		return []uint16{jobSlot(c.StartBackfill)}
	case c.CancelBackfill != nil:
		return []uint16{jobSlot(c.CancelBackfill)}
	case c.CancelExecution != nil:
		return []uint16{executionSlot(c.CancelExecution)}
	case c.RetryExecution != nil:
		return []uint16{executionSlot(c.RetryExecution)}
	}
	return nil
}

// partOf returns a copy of a batch with only the items that keep selects, in their order.
func partOf(c *storagev1.Command, keep func(i int) bool) *storagev1.Command {
	switch c = c.CloneVT(); {
	case c.CreateJobs != nil:
		filter(&c.CreateJobs.Items, keep)
	case c.UndeleteJobs != nil:
		filter(&c.UndeleteJobs.Items, keep)
	case c.Heartbeats != nil:
		filter(&c.Heartbeats.Items, keep)
	case c.Completions != nil:
		filter(&c.Completions.Items, keep)
	case c.JournalWrites != nil:
		filter(&c.JournalWrites.Items, keep)
	case c.RequeueDead != nil:
		filter(&c.RequeueDead.ExecutionIds, keep)
	case c.PurgeDead != nil:
		filter(&c.PurgeDead.ExecutionIds, keep)
	}
	return c
}

type aboutJob interface {
	GetTenant() string
	GetJobId() string
}

func jobSlot[T aboutJob](item T) uint16 { return keys.Slot(item.GetTenant(), item.GetJobId()) }

func executionSlot[T interface{ GetExecutionId() string }](item T) uint16 {
	return slotOfID(item.GetExecutionId())
}

func slotOfID(executionID string) uint16 {
	id, _ := keys.ParseExecutionID(executionID) // either child refuses a malformed id
	return keys.Slot(id.Tenant, id.JobID)
}

func each[T, U any](items []T, fn func(T) U) []U {
	results := make([]U, len(items))
	for i, item := range items {
		results[i] = fn(item)
	}
	return results
}

func filter[T any](items *[]T, keep func(i int) bool) {
	var kept []T
	for i, item := range *items {
		if keep(i) {
			kept = append(kept, item)
		}
	}
	*items = kept
}
