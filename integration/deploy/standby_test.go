//go:build deploy && linux

package deploy

import (
	"io"
	"net/http"
	"os"
	"reflect"
	"regexp"
	"testing"

	"github.com/carillon-scheduler/carillon/internal/testutil/testwait"
)

func TestASecondReleaseJoinsAsTheStandbyWithTheSameConnectors(t *testing.T) {
	t.Parallel()
	const shared = `
credentials: {secretName: carillon-credentials}
tls: {secretName: carillon-tls}
connectors:
  secretName: connectors
  relays: [{name: idle, queue: [idle], url: "https://hooks.invalid/?a&b", concurrency: 2, secret-file: /etc/carillon/connectors/hook.secret}]
  notifications: [{name: ops, all-tenants: true, notify-command: "true"}]
  outboxes: [{name: shop, database-url-file: /etc/carillon/connectors/absent}]
`
	home := render(t, shared+"locality: {region: eu, perPod: [zone=a, zone=b, zone=c]}")
	standby := renderAs(t, "carillon-us", shared+"locality: {region: us}\nstandby: {join: ['"+home.host(0)+port+"']}")
	e := newEngine(t, home.host(0), home.host(1), home.host(2), standby.host(0), standby.host(1), standby.host(2))
	pods := []container{home.pod(e, 0), home.pod(e, 1), home.pod(e, 2), standby.pod(e, 0)}
	for _, pod := range pods {
		e.create(pod)
	}
	for _, pod := range pods[:3] {
		e.start(pod)
	}
	for _, pod := range pods[:3] {
		e.await(pod, "/readyz", http.StatusOK)
	}
	output(t, e.client(pods[0], "region", "set", "--home", "eu", "--standby", "us"))
	e.start(pods[3])
	want := regexp.MustCompile(`(?s)standby us, 1/1 shards.*notification/ops +carillon-\d +running.*outbox/shop +carillon-us-0 +failing` +
		`.*relay/idle +carillon-0 +running.*relay/idle +carillon-us-0 +waiting`)
	e.awaitStatus(pods[0], want)
}

func TestTheHomesEmptyPodsWaitForTheOtherRegion(t *testing.T) {
	t.Parallel()
	const shared = "credentials: {secretName: carillon-credentials}\ntls: {secretName: carillon-tls}\n"
	first := render(t, shared+"locality: {region: eu}")
	standby := renderAs(t, "carillon-us", shared+"locality: {region: us}\nstandby: {join: ['"+first.host(0)+port+"']}")
	home := render(t, shared+"locality: {region: eu}\nstandby: {join: ['"+standby.host(0)+port+"']}")
	if !reflect.DeepEqual(first.statefulSet().Spec.Template, home.statefulSet().Spec.Template) {
		t.Error("naming the standby's pods restarts the home's")
	}
	e := newEngine(t, home.host(0), home.host(1), home.host(2), standby.host(0))
	for i := range 3 {
		e.create(first.pod(e, i))
	}
	run := func(r release, path string, status int) (stop func()) {
		var stops []func()
		for i := range 3 {
			e.writeFiles(r.pod(e, i))
			stops = append(stops, e.start(r.pod(e, i)))
		}
		for i := range 3 {
			e.await(r.pod(e, i), path, status)
		}
		return func() {
			for _, stop := range stops {
				stop()
			}
		}
	}
	run(first, "/readyz", http.StatusOK)()
	run(home, "/readyz", http.StatusOK)() // with their volumes, they need no standby
	for i := range 3 {
		check(t, os.RemoveAll(e.path(home.pod(e, i).name+"/var/lib/carillon/data")))
	}
	run(home, "/healthz", http.StatusOK)
	// The first pod would form a cluster once it has seen that the other two are empty.
	want := regexp.MustCompile(`(is not in a cluster yet.*){2}` + e.outerIP(standby.host(0)) + e.port + " does not answer")
	var reasons []byte
	testwait.Within(timeout).Poll(func() bool {
		res := must(http.Get("http://" + e.innerIP(home.host(0)) + e.port + "/readyz"))
		defer res.Body.Close()
		reasons = must(io.ReadAll(res.Body))
		return want.Match(reasons) || res.StatusCode == http.StatusOK
	})
	if !want.Match(reasons) {
		t.Fatalf("the first pod does not wait for the standby: %s", reasons)
	}
}
