package rpc

import "testing"

func TestAPutWithoutAScheduleNeverRunsAJobEarly(t *testing.T) {
	g := newGuardedScene(t)
	shows(t, g.as("admin", "PUT /v1/jobs/now", `{}`, 200), "PUT_OUTCOME_CREATED")
	shows(t, g.as("admin", "PUT /v1/jobs/now", `{}`, 200), "PUT_OUTCOME_UNCHANGED")
	for id, schedule := range map[string]string{"later": `{"delay":"1h"}`, "hourly": `{"every":"1h"}`} {
		g.as("admin", "PUT /v1/jobs/"+id, `{"schedule":`+schedule+`}`, 200)
		shows(t, g.as("admin", "PUT /v1/jobs/"+id, `{"payloadText":"fixed"}`, 400), "job.schedule is required")
	}
}
