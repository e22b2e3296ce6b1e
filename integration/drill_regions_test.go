package integration

import (
	"context"
	"fmt"
	"log/slog"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/carillon-scheduler/carillon/client"
	"github.com/carillon-scheduler/carillon/shard"
)

// Six nodes with a slow link between their regions switch over and back under load, and lose nothing. Then the home is destroyed. The
// runbook's commands keep everything before the recovery point that they report, and bring the old region back.
func TestDrillTheHomeMovesAndIsLost(t *testing.T) {
	if drillLength(t) == 0 {
		t.Skip("it runs in make drills")
	}
	shards := shard.EvenMap(1, 1, 2, 3, 4)
	r := startTwoRegions(t, "--shards", fmt.Sprint(len(shards.Shards())))
	r.delayLink(regionRoundTrip)

	load := r.startSteadyLoad(4)
	r.logLag(10 * time.Second)
	for range drillRounds(t, 1) {
		r.switchOverAndLogPauses("us", shards)
		r.switchOverAndLogPauses("eu", shards)
	}
	if expired := load.finish(r.eu[0]); expired > 0 {
		t.Errorf("%d leases were lost", expired)
	}

	old, began := newWorkLedger(), time.Now()
	stopLoad := old.load(r.only(r.eu), 4)
	r.us[0].awaitStandbys(began.Add(3 * time.Second))
	destroyed := time.Now()
	r.destroy(r.eu...)
	stopLoad()

	point := r.failOverByTheRunbook(newReader(t, r.us[0]))
	t.Logf("the last %v were reported as possibly lost, and the cluster was released and verified after %v", destroyed.Sub(point), time.Since(destroyed))
	old.checkRecovery(r.only(r.us), point)
	r.bringBackByTheRunbook()
}

// logLag samples the lag that the standby region reports.
func (r *twoRegions) logLag(period time.Duration) {
	var lags []time.Duration
	for end := time.Now().Add(period); time.Now().Before(end); time.Sleep(70 * time.Millisecond) {
		regions := r.us[len(lags)%len(r.us)].regions()
		if regions.GetLag() == nil {
			r.t.Fatalf("the lag is unknown: %v", regions)
		}
		lags = append(lags, regions.GetLag().AsDuration())
	}
	slices.Sort(lags)
	r.t.Logf("the standby's lag had a median of %v and a maximum of %v", lags[len(lags)/2], lags[len(lags)-1])
}

// switchOverAndLogPauses writes to each shard continuously during a switchover, and logs the longest time between two acknowledgements.
func (r *twoRegions) switchOverAndLogPauses(to string, shards *shard.Map) {
	var addrs []string
	for _, s := range r.nodes {
		addrs = append(addrs, s.addr)
	}
	pauses := make([]time.Duration, len(shards.Shards()))
	stop := inBackground(r.t, len(pauses), func(ctx context.Context, i int) {
		c, err := client.New(strings.Join(addrs, ","), client.WithLogger(slog.New(slog.DiscardHandler)))
		if err != nil {
			r.t.Error(err)
			return
		}
		defer c.Close()
		for n, last := 0, time.Now(); ctx.Err() == nil; n++ {
			if id := fmt.Sprintf("probe-%d-%d", time.Now().UnixNano(), n); shards.ShardOf("default", id) == shards.Shards()[i] {
				_, err := c.Create(ctx, client.Job{ID: id, Queue: "work"})
				if pauses[i] = max(pauses[i], time.Since(last)); err == nil {
					last = time.Now()
				}
				pauseCtx(ctx, 50*time.Millisecond)
			}
		}
	})
	began := time.Now()
	out := r.eu[0].cli("region", "switchover", "--to", to, "--addr", strings.Join(addrs, ","))
	r.awaitHome(to, r.eu[0])
	stop()
	r.t.Logf("the switchover to %s took %v, and the longest pause of a shard's writes was %v (all: %v)\n%s",
		to, time.Since(began), slices.Max(pauses), pauses, out)
}

// failOverByTheRunbook returns the recovery point that the command reports.
func (r *twoRegions) failOverByTheRunbook(operator *reader) time.Time {
	operator.ports = []string{"10.1.0.1:7070", r.us[0].addr, "10.1.0.2:7070", r.us[1].addr, "10.1.0.3:7070", r.us[2].addr}
	shown := fences(r.t, runbook, "The home region is lost", 3)
	var out []byte
	var err error
	// The command refuses until the nodes have noticed that the home is gone.
	if !poll(func() bool {
		out, err = operator.shell(operator.dir, shown[0].text).CombinedOutput()
		return err == nil
	}) {
		r.t.Fatalf("the dry run ends with %v:\n%s", err, out)
	}
	report := operator.types(shown[0].text + shown[1].text)
	r.t.Log(report)
	points := regexp.MustCompile(`(?m)^recovery point +(\S+)`).FindAllStringSubmatch(report, -1)
	if len(points) == 0 {
		r.t.Fatal("the command reports no recovery point")
	}
	point, err := time.Parse(time.RFC3339Nano, points[len(points)-1][1])
	requireOK(r.t, err)
	r.us[0].awaitAlarmState("quarantine", true)
	operator.outputs(shown[2].text, "released")
	return point
}

// bringBackByTheRunbook starts the old home's nodes as the standby, and makes them the home again.
func (r *twoRegions) bringBackByTheRunbook() {
	shown := fences(r.t, runbook, "Bringing the old region back", 3)
	operator := newReader(r.t, r.us[0])
	operator.types(shown[0].text)
	for i, s := range r.eu {
		machine := newReader(r.t, &server{t: r.t, addr: s.addr, http: s.http})
		machine.ports = []string{"n1", r.name(s), "eu-a", fmt.Sprintf("eu-%c", 'a'+i), "10.0.0.1:7070", s.addr, "10.1.0.1:7070", r.us[0].addr}
		machine.types("cp -p '" + r.secret + "' cluster-secret")
		machine.serves(shown[1].text)
	}
	r.us[0].awaitStandbys(time.Now())
	operator.outputs(shown[2].text, "home us, epoch ", "home eu, epoch ")
	r.awaitHome("eu", r.eu[0])
	r.verify()
}
