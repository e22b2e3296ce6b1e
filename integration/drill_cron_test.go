package integration

import (
	"fmt"
	"syscall"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// The leader is frozen as soon as it has begun to expand cron jobs. Its successor expands the same jobs, and then the old leader
// thaws and believes for a moment that it still leads. Every second has exactly one execution all the same. Whether the old leader
// still has an expansion to propose depends on timing; TestAnExpansionThatIsAppliedTwiceLeavesNoGap forces that case.
func TestDrillCronIsExpandedByTwoLeaders(t *testing.T) {
	parallel(t)
	const jobs, expansions = 4, "carillon_expansions_total"
	d := &drill{fleet: startDefaultFleet(t, 3), began: time.Now()}
	d.awaitWhole(d.nodes[0])
	first := map[string]time.Time{}
	for i := range jobs {
		id := fmt.Sprint("cron-", i)
		first[id] = d.nodes[0].create(&carillonv1.JobSpec{
			Id: id, Queue: "cron", Schedule: cronIn("", "* * * * * *"),
			CatchUp: carillonv1.CatchUp_CATCH_UP_ALL, CatchUpWindow: durationpb.New(time.Hour),
		}).GetNextTime().AsTime()
		time.Sleep(500 * time.Millisecond) // so that the jobs need their expansions at different times
	}
	var old *server
	await(t, "the leader has expanded a job", func() bool {
		old = d.leader(0)
		return old.metric(expansions) > 0
	})
	others := d.others(old)
	expandedByOthers := func() float64 { return others[0].metric(expansions) + others[1].metric(expansions) }
	before := expandedByOthers()
	old.signal(syscall.SIGSTOP)
	await(t, "the next leader has expanded a job", func() bool { return expandedByOthers() > before })
	old.signal(syscall.SIGCONT)
	d.awaitWhole(old)

	// A job is expanded when it has four stored times left, so this is beyond those.
	until, occurrences := soon(6*time.Second), 0
	for id, at := range first {
		await(t, id+" has fired up to the end", func() bool { return old.job(id).GetNextTime().AsTime().After(until) })
		count := map[int64]int{}
		for _, e := range old.list(&carillonv1.ListExecutionsRequest{JobId: id}) {
			count[e.GetNominalTime().GetSeconds()]++
		}
		for ; !at.After(until); at = at.Add(time.Second) {
			if occurrences++; count[at.Unix()] != 1 {
				t.Errorf("%s has %d executions for %v", id, count[at.Unix()], at)
			}
		}
	}
	d.verify()
	old.reconcile(d.began, occurrences)
}
