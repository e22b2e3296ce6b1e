package rpc

import "testing"

func TestRequestsForTaskFiguresAreValidated(t *testing.T) {
	a := newAPI(t, newFakeBackend(1), Options{})
	for query, status := range map[string]int{
		"?window=59s": 400, "?window=60s": 200, "?window=604800s": 200, "?window=604801s": 400, "?limit=1000": 200, "?limit=1001": 400,
		"?limit=-1": 400, "?queue=*": 400, "/detail": 400, "/detail?task=a&window=0s": 400, "/detail?task=%00": 200,
	} {
		a.want(a.do("GET", "/v1/task-figures"+query, ""), status)
	}
	a.want(a.do("GET", "/v1/task-figures/detail?task=a&window=3601s", ""), 200, `"step":"3600s"`)
}
