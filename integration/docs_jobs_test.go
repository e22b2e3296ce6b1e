package integration

import (
	"strings"
	"testing"
)

func TestEverydayJobsGuideExamples(t *testing.T) {
	parallel(t)
	const page, views = "../docs/guides/jobs.md", "../docs/guides/inspecting.md"
	r := newReader(t, startServer(t, "", "--shards", "4"))
	r.types(fences(t, page, "Enqueueing", 1)[0].text)
	keyed := fences(t, page, "Unique and debounced jobs", 2)
	r.outputs(keyed[0].text, "created", "exists", "replaced")
	r.outputs(keyed[1].text, "created")
	r.outputs(fences(t, page, "Changing a job", 1)[0].text, "invoice-7")
	r.outputs("carillon jobs get invoice-7", "corrected")

	w := r.leaves(r.dir, "exec carillon work --queue default -- tr a-z A-Z")
	waits := fences(t, page, "Waiting for a result", 2)
	r.types(waits[0].text)
	r.outputs("cat result.bin", "PHOTO.JPG")
	r.outputs(waits[1].text, `"resultText":"PHOTO.JPG`)
	w.ctrlC()

	r.outputs(fences(t, views, "Why did a job not run?", 2)[0].text, "queue-paused: Queue billing is paused", "carillon queues resume billing")
	r.outputs(fences(t, views, "Queues", 1)[0].text, "mail")
	r.types("carillon jobs create --id nightly-report --cron '0 2 * * *'")
	for _, section := range []string{"Finding jobs and executions", "Workers", "Upcoming runs", "Upcoming load", "Recent failures", "Throughput"} {
		r.types(fences(t, views, section, 1)[0].text)
	}
	r.types("carillon jobs create --id import-1 --in 1h")
	r.types(fences(t, page, "Cancelling and deleting by filter", 1)[0].text)
	if out := r.types("carillon jobs list"); strings.Contains(out, "import-1") {
		t.Errorf("the job was not deleted:\n%s", out)
	}

	r.outputs(fences(t, page, "Retention", 1)[0].text, "receipts", "ping")
	r.types("carillon queues resume billing && carillon queues delete billing") // an earlier example paused it
	r.outputs(fences(t, "../docs/guides/workers.md", "Retries", 1)[0].text, "charge-7")
	r.outputs("carillon jobs get charge-8", "150 attempts, first after 30s")
	for _, block := range fences(t, "../docs/guides/workers.md", "Attempt timeout", 2) {
		r.types(block.text)
	}
	r.types(fences(t, "../docs/guides/schedules.md", "Overlapping runs", 1)[0].text)
	r.types("carillon jobs update report --cron @daily")
	r.outputs(fences(t, "../docs/reference/api.md", "Update masks", 1)[0].text, `"maxAttempts":10`, "billing")
}
