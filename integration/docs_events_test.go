package integration

import (
	"crypto/hmac"
	"crypto/sha256"
	"encoding/base64"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/carillon-scheduler/carillon/internal/launch"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

const eventsGuide = "../docs/guides/events.md"

func TestEventsGuideCommands(t *testing.T) {
	parallel(t)
	r := newReader(t, startServer(t, "", "--shards", "4"))
	r.outputs(fences(t, eventsGuide, "Listing and following", 1)[0].text, "job-deleted")
	r.outputs(fences(t, eventsGuide, "Reading with a cursor", 1)[0].text, "EVENT_TYPE_JOB_CREATED", "invoice")
	r.outputs(fences(t, eventsGuide, "Named consumers", 1)[0].text, "--all-tenants", "deleted consumer archive")
}

// The relay of the guide stays running while the server is down for three hours of its virtual time.
func TestEventsRelayNotifiesOfDeadLettersAndMissedRuns(t *testing.T) {
	parallel(t)
	start := time.Date(2027, 3, 1, 0, 0, 0, 0, time.UTC)
	r := newReader(t, startVirtual(t, start))
	var received launch.Log
	receiver := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, req *http.Request) {
		secret, _ := os.ReadFile(filepath.Join(r.dir, "alerts.secret"))
		key, _ := base64.StdEncoding.DecodeString(strings.TrimPrefix(strings.TrimSpace(string(secret)), "whsec_"))
		body, _ := io.ReadAll(req.Body)
		mac := hmac.New(sha256.New, key)
		fmt.Fprintf(mac, "%s.%s.%s", req.Header.Get("Webhook-Id"), req.Header.Get("Webhook-Timestamp"), body)
		var batch struct {
			Events []struct{ JobID, Type, Reason, SkippedCount string }
		}
		if len(key) != 32 || req.Header.Get("Webhook-Signature") != "v1,"+base64.StdEncoding.EncodeToString(mac.Sum(nil)) ||
			json.Unmarshal(body, &batch) != nil {
			t.Errorf("the relay sent %v %s", req.Header, body)
		}
		fmt.Fprintln(&received, batch.Events)
	}))
	defer receiver.Close()
	before, _, found := strings.Cut(fences(t, eventsGuide, "Notifications of dead letters and missed runs", 1)[0].text, "--url ")
	if !found {
		t.Fatal("the guide's relay has no --url to replace")
	}
	r.leaves(r.dir, before+"--allow-private --url "+receiver.URL)
	await(t, "the relay creates its consumer", func() bool {
		_, err := try(r.events().GetEventConsumer, &carillonv1.GetEventConsumerRequest{Name: "alerts"})
		return err == nil
	})

	const none = carillonv1.CatchUp_CATCH_UP_NONE
	r.create(&carillonv1.JobSpec{Id: "bad", Queue: "q", Schedule: in(0), Retry: &carillonv1.RetryPolicy{MaxAttempts: 1}})
	r.advance(start.Add(time.Second))
	r.complete(failed(r.claimOne("w", "q"), "w", "boom"), carillonv1.ExecutionState_EXECUTION_STATE_DEAD)
	r.create(&carillonv1.JobSpec{Id: "once", Schedule: in(time.Hour), CatchUp: none})
	r.create(&carillonv1.JobSpec{Id: "hourly", Schedule: every(time.Hour, start.Add(30*time.Minute)), CatchUp: none})
	r.kill()
	r.startAt(start.Add(3 * time.Hour))
	for _, want := range []string{
		"{bad EVENT_TYPE_DEAD failed }", "{once EVENT_TYPE_SKIPPED skipped_missed }", "{hourly EVENT_TYPE_SKIPPED skipped_missed 3}",
	} {
		await(t, "the receiver gets "+want, func() bool { return strings.Contains(received.String(), want) })
	}
	if strings.Contains(received.String(), "EVENT_TYPE_JOB") {
		t.Errorf("the receiver got other events: %s", &received)
	}
}
