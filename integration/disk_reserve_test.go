package integration

import (
	"fmt"
	"math"
	"math/rand/v2"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"connectrpc.com/connect/v2"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// startOnSmallDisk starts a single node on a disk of its own.
func startOnSmallDisk(t *testing.T, size int, args ...string) *server {
	s := &server{t: t, dir: t.TempDir(), addr: freeAddr(t), http: newHTTPClient(), smallDisk: size}
	s.args = append([]string{"--shards", "2", "--memtable-bytes", fmt.Sprint(4 << 20)}, args...)
	t.Cleanup(s.kill)
	s.start()
	return s
}

// occupyDisk writes a file of the given size to the process's own disk, and returns a function that removes it.
func (s *server) occupyDisk(size int) (remove func()) {
	s.t.Helper()
	name := filepath.Join("/proc", fmt.Sprint(s.pid.Load()), "root", s.dir, "filler")
	if err := os.WriteFile(name, make([]byte, size), 0o600); err != nil {
		s.t.Fatal(err)
	}
	return func() {
		if err := os.Remove(name); err != nil {
			s.t.Fatal(err)
		}
	}
}

// isDiskReserveError reports whether err rejects new work because of the named node's disk.
func isDiskReserveError(err error, node string) bool {
	return connect.CodeOf(err) == connect.CodeResourceExhausted && strings.Contains(err.Error(), "node "+node+" is below its disk reserve")
}

func TestBelowTheDiskReserveOnlyNewWorkIsRejected(t *testing.T) {
	parallel(t)
	s := startOnSmallDisk(t, smallDisk, "--disk-reserve-bytes", fmt.Sprint(96<<20))
	if reserve, left := s.metric("carillon_disk_reserve_bytes"), s.metric("carillon_disk_forecast_seconds"); reserve != 96<<20 || !math.IsInf(left, 1) {
		t.Errorf("a reserve of %v bytes is forecast in %v s", reserve, left)
	}
	anchor, now := soon(-10*time.Hour), timestamppb.Now()
	spec := func(id string) *carillonv1.JobSpec {
		return &carillonv1.JobSpec{Id: id, Queue: "hourly", Schedule: every(time.Hour, anchor)}
	}
	// Each of these submits new work, unless it has been accepted with the same name before.
	submit := map[string]func(name string) (proto.Message, error){
		"create": func(name string) (proto.Message, error) {
			return try(s.jobs().CreateJob, &carillonv1.CreateJobRequest{Job: spec("create-" + name)})
		},
		"put": func(name string) (proto.Message, error) {
			return try(s.jobs().PutJob, &carillonv1.PutJobRequest{Id: "put-" + name, Job: spec(""), IdempotencyKey: name})
		},
		"trigger": func(name string) (proto.Message, error) {
			return try(s.jobs().TriggerJob, &carillonv1.TriggerJobRequest{Id: "report", IdempotencyKey: name})
		},
		"backfill": func(name string) (proto.Message, error) {
			return try(s.jobs().BackfillJob, &carillonv1.BackfillJobRequest{Id: "report", BackfillId: name, From: timestamppb.New(anchor), To: now})
		},
	}
	s.create(spec("report"))
	s.create(&carillonv1.JobSpec{Id: "tick", Queue: "ticks", Schedule: every(time.Second, anchor)})
	s.create(&carillonv1.JobSpec{Id: "doomed", Queue: "mail", Schedule: in(0), Retry: &carillonv1.RetryPolicy{MaxAttempts: 1}})
	accepted := map[string]proto.Message{}
	for what, call := range submit {
		var err error
		if accepted[what], err = call("old"); err != nil {
			t.Fatalf("%s: %v", what, err)
		}
	}

	free := s.occupyDisk(100 << 20)
	s.awaitSamples(`carillon_alarm_raised{alarm="disk-reserve"} 1`, "carillon_disk_forecast_seconds 0")
	below := time.Now()
	for what, call := range submit {
		if _, err := call("new"); !isDiskReserveError(err, "n1") {
			t.Errorf("a new %s: %v", what, err)
		} else if hint := detail[*carillonv1.RetryHint](t, err).GetRetryAfter().AsDuration(); hint != 10*time.Second {
			t.Errorf("a new %s has the retry hint %v", what, hint)
		}
		if again, err := call("old"); err != nil || !proto.Equal(again, accepted[what]) {
			t.Errorf("a repeated %s returns %v, %v; the first returned %v", what, again, err, accepted[what])
		}
	}
	batch := call(t, s.jobs().BatchCreateJobs, &carillonv1.BatchCreateJobsRequest{
		Items: []*carillonv1.CreateJobRequest{{Job: spec("report")}, {Job: spec("batched")}},
	}).GetResults()
	if batch[0].GetReceipt() == nil || batch[1].GetError().GetRetryAfter().AsDuration() != 10*time.Second {
		t.Errorf("a batch of a repeated and a new job: %v", batch)
	}
	if n := s.metric(`carillon_admission_refused_total{why="disk"}`); n < 5 {
		t.Errorf("%v rejections are counted", n)
	}

	lease := s.claimOne("w", "mail")
	if result := s.heartbeat(lease, "w"); result.GetError() != nil {
		t.Errorf("a heartbeat: %v", result)
	}
	s.complete(failed(lease, "w", "no route"), carillonv1.ExecutionState_EXECUTION_STATE_DEAD)
	await(t, "a recurring job fires below the reserve", func() bool {
		return s.claimOne("w", "ticks").GetNominalTime().AsTime().After(below)
	})
	call(t, s.executions().CancelExecution, &carillonv1.CancelExecutionRequest{Id: accepted["trigger"].(*carillonv1.TriggerJobResponse).GetExecutionId()})
	newReader(t, s).types(`carillon dead-letters purge --queue mail
		carillon queues create mail --retention 1h
		carillon jobs update put-old --queue mail`)
	s.delete("tick")

	free()
	s.awaitSamples(`carillon_alarm_raised{alarm="disk-reserve"} 0`)
	for what, call := range submit {
		if _, err := call("new"); err != nil {
			t.Errorf("the rejected %s, after space was freed: %v", what, err)
		}
	}
}

// A rejected create still passes through the raft log, so the test sends more rejected bytes than the disk has left.
func TestAClientThatIgnoresRejectionsDoesNotFillTheDisk(t *testing.T) {
	parallel(t)
	const reserve, payloadBytes = 128 << 20, 200 << 10
	s := startOnSmallDisk(t, smallDisk, "--disk-reserve-bytes", fmt.Sprint(reserve))
	random, payload := rand.NewChaCha8([32]byte{}), make([]byte, payloadBytes)
	accepted, rejected := 0, 0
	for rejected*payloadBytes < reserve*5/4 {
		_, _ = random.Read(payload) // never fails
		_, err := try(s.jobs().CreateJob, &carillonv1.CreateJobRequest{Job: &carillonv1.JobSpec{Schedule: in(time.Hour), Payload: payload}})
		switch {
		case err == nil:
			accepted++
		case isDiskReserveError(err, "n1"):
			rejected++
		case connect.CodeOf(err) != connect.CodeResourceExhausted:
			t.Fatalf("after %d accepted and %d rejected jobs: %v\n%s", accepted, rejected, err, s.seen())
		}
		time.Sleep(20 * time.Millisecond) // The node samples its free space only once a second.
	}
	t.Logf("%d jobs were accepted, and %.0f MiB are free", accepted, s.metric("carillon_disk_free_bytes")/(1<<20))
	if accepted == 0 {
		t.Error("no job was accepted")
	}
}

func TestAFollowerBelowItsDiskReserveStopsNewWorkOnEveryNode(t *testing.T) {
	parallel(t)
	f := newFleet(t, 3, "--shards", "1", "--memtable-bytes", fmt.Sprint(4<<20))
	follower := f.nodes[2]
	follower.smallDisk, follower.args = smallDisk, append(follower.args, "--disk-reserve-bytes", fmt.Sprint(96<<20))
	for _, s := range f.nodes {
		s.launch()
	}
	f.awaitReady()
	f.nodes[0].awaitStatus("the shard has three voters", whole)
	if f.leaderOf(f.nodes[0], 1) == follower {
		f.nodes[0].mustOperate("n1", "transfer", "--shard", "1", "--to", "n1")
	}
	expect := func(what string, nodes []*server, ok func(error) bool) {
		t.Helper()
		for _, s := range nodes {
			await(t, what, func() bool {
				_, err := try(s.jobs().CreateJob, &carillonv1.CreateJobRequest{Job: &carillonv1.JobSpec{Schedule: in(time.Hour)}})
				return ok(err)
			})
		}
	}
	isAccepted, isRejected := func(err error) bool { return err == nil }, func(err error) bool { return isDiskReserveError(err, "n3") }

	free := follower.occupyDisk(100 << 20)
	expect("new work is rejected", f.nodes, isRejected)
	free()
	expect("new work is accepted after space was freed", f.nodes, isAccepted)
	follower.occupyDisk(100 << 20)
	expect("new work is rejected again", f.nodes, isRejected)
	follower.kill()
	expect("new work is accepted without the follower", f.nodes[:2], isAccepted)
}
