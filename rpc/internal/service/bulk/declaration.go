package bulk

import (
	"fmt"
	"maps"
	"strconv"
	"strings"

	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
	"github.com/carillon-scheduler/carillon/rpc/internal/limits"
	"github.com/carillon-scheduler/carillon/rpc/internal/timetable"
	"github.com/carillon-scheduler/carillon/rpc/internal/validate"
)

const (
	setLabel     = "carillon/schedule-set"
	versionLabel = "carillon/schedule-version"
	markerPrefix = "carillon.schedules."
)

// declaredIDs checks the rules that are particular to a set, and returns the ids of all its jobs. PutJob checks each definition.
func declaredIDs(req *carillonv1.SyncSchedulesRequest) (map[string]bool, error) {
	var v validate.Violations
	v.Name("name", req.Name)
	v.OptionalName("tenant", req.Tenant)
	if longest := limits.MaxIDBytes - len(markerPrefix); len(req.Name) > longest {
		v.Add("name", "has %d characters; at most %d are allowed", len(req.Name), longest)
	}
	if req.Version < 1 || req.Version > limits.MaxSetVersion {
		v.Add("version", "is %d; it must be from 1 to 2^53-1", req.Version)
	}
	if len(req.Jobs) > limits.MaxBatchItems {
		v.Add("jobs", "has %d jobs; at most %d are allowed in one request", len(req.Jobs), limits.MaxBatchItems)
	}
	if len(req.OtherIds) > limits.MaxOtherIDs {
		v.Add("other_ids", "has %d ids; at most %d are allowed", len(req.OtherIds), limits.MaxOtherIDs)
	}
	if err := v.Err(); err != nil {
		return nil, err
	}
	ids := make(map[string]bool, len(req.Jobs)+len(req.OtherIds))
	for _, id := range req.OtherIds {
		ids[id] = true
	}
	for i, job := range req.Jobs {
		problem := ""
		switch {
		case ids[job.Id]:
			problem = "is declared twice"
		case strings.HasPrefix(job.Id, markerPrefix):
			problem = "must not begin with " + markerPrefix
		case !timetable.IsRecurring(job.Schedule):
			problem = "needs a recurring schedule"
		}
		if problem != "" {
			v.Add(fmt.Sprintf("jobs[%d]", i), "(job %.128q) %s", job.Id, problem)
		}
		ids[job.Id] = true
	}
	return ids, v.Err()
}

// addLabels marks the jobs of a request as members of its set, at its version.
func addLabels(req *carillonv1.SyncSchedulesRequest) {
	version := strconv.FormatUint(req.Version, 10)
	for _, job := range req.Jobs {
		labels := make(map[string]string, len(job.Labels)+2)
		maps.Copy(labels, job.Labels)
		labels[setLabel], labels[versionLabel] = req.Name, version
		job.Labels = labels
	}
}

// versionOf returns the version of a set. It is 0 if there is no marker, or its label is not a number.
func versionOf(marker *carillonv1.Job) uint64 {
	version, _ := strconv.ParseUint(marker.GetLabels()[versionLabel], 10, 64)
	return version
}
