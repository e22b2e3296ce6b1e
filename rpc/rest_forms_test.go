package rpc

import "testing"

func TestAWordIsNotTakenForBase64(t *testing.T) {
	a := newAPI(t, newFakeBackend(1), Options{})
	a.want(a.do("POST", "/v1/jobs", `{"payload":"user-42"}`), 400, `"field":"job.payload"`, "use payloadText for text")
	a.want(a.do("POST", "/carillon.v1.JobService/CreateJob", `{"job":{"payload":"user-42"}}`), 400, "job.payload", "use payloadText for text")
	a.want(a.do("POST", "/v1/executions/"+someExecution+"/complete", `{"succeeded":{"result":"ok"}}`), 400, "use resultText for text")
	a.want(a.do("POST", "/carillon.v1.JobService/CreateJob", `{"job":{"payload":"-_8"}}`), 200)
}

func TestConnectJSONStaysCanonical(t *testing.T) {
	a := newAPI(t, newFakeBackend(1), Options{})
	a.want(a.do("POST", "/carillon.v1.JobService/CreateJob", `{"job":{"lease":"5m"}}`), 400, "job.lease")
}

func TestAPatchWithAnEmptyValueNamesTheMaskThatClearsIt(t *testing.T) {
	a := newAPI(t, newFakeBackend(1), Options{})
	a.json(a.do("POST", "/v1/jobs", `{"id":"j","schedule":{"every":"1h"},"labels":{"k":"v"}}`))
	for _, empty := range []string{`{}`, `{ }`, `null`} {
		a.want(a.do("PATCH", "/v1/jobs/j", `{"labels":`+empty+`}`), 400, "?updateMask=labels")
		a.want(a.do("PATCH", "/v1/jobs/j", `{"labels":`+empty+`,"priority":1}`), 400, "?updateMask=priority,labels")
	}
	a.want(a.do("PATCH", "/v1/queues/q", `{"labels":{}}`), 400, "?updateMask=labels")
	job := a.json(a.do("PATCH", "/v1/jobs/j?updateMask=priority,labels", `{"labels":{},"priority":1}`))
	if job["labels"] != nil || job["warnings"] != nil {
		t.Errorf("with the mask, the job is %v", job)
	}
}
