package console

import (
	"log/slog"
	"net/http"
	"net/http/httptest"
	"path"
	"slices"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/carillon-scheduler/carillon/internal/api/access"
	"github.com/carillon-scheduler/carillon/internal/text/statename"
	v1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

func TestShardsThatNeedAttentionComeFirstAmongMany(t *testing.T) {
	res := &v1.GetClusterResponse{Alarms: []*v1.Alarm{{Name: verifyAlarm, Shard: new(uint32(250))}, {Name: "disk"}}}
	for id := uint32(1); id <= 256; id++ {
		res.Shards = append(res.Shards, &v1.Shard{
			Id: id, Leader: "a", Established: true, Members: []*v1.Replica{{Node: "a", Active: true}, {Node: "b", Active: true, Lag: statename.NotableLag - 1}},
		})
	}
	res.Shards[99].Members[1].Lag++
	res.Shards[149].Members[1].Active = false
	res.Shards[199] = &v1.Shard{Id: 200}
	page := newClusterView(res)
	page.selectShards("", "")
	var states []string
	for _, row := range page.Rows[:5] {
		states = append(states, formatCount(row.Id)+" "+row.Badge.Label)
	}
	want := []string{"200 No leader", "250 Failed verification", "100 Replica behind", "150 Replica unreachable", "1 Healthy"}
	if !slices.Equal(states, want) || len(page.Rows) != maxShardRows || page.Unhealthy != 4 || page.Led != 255 {
		t.Errorf("%d rows start with %q, want %q; %d shards are unhealthy and %d led", len(page.Rows), states, want, page.Unhealthy, page.Led)
	}
	if page.selectShards("all", "a"); len(page.Rows) != 255 {
		t.Errorf("node a leads %d shards", len(page.Rows))
	}
}

func clusterPageFor(t *testing.T, res *v1.GetClusterResponse) string {
	api := http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("Content-Type", "application/proto")
		if body, _ := proto.Marshal(res); path.Base(r.URL.Path) == "GetCluster" {
			_, _ = w.Write(body)
		}
	})
	w := httptest.NewRecorder()
	New(Config{Access: openAccess{}, SignIn: access.NoSignIn{}, Logger: slog.New(slog.DiscardHandler), API: handlerAPI(api)}).
		ServeHTTP(w, httptest.NewRequest(http.MethodGet, Path+"cluster", nil))
	if w.Code != http.StatusOK {
		t.Fatalf("status %d: %s", w.Code, w.Body)
	}
	return strings.Join(strings.Fields(w.Body.String()), " ")
}

func TestTheClusterPageShowsTheRegions(t *testing.T) {
	if strings.Contains(clusterPageFor(t, &v1.GetClusterResponse{}), "Home region") {
		t.Error("a cluster without regions has a home")
	}
	page := clusterPageFor(t, &v1.GetClusterResponse{
		Regions: &v1.Regions{
			Home: "eu", Standby: "<us>", Epoch: 3, Shards: 1, ShardsWithStandby: 1, Lag: durationpb.New(420 * time.Millisecond),
			Switchover: &v1.Switchover{To: "<us>", Phase: v1.Switchover_PHASE_PREPARING, Done: 1, Total: 4},
		},
		Shards: []*v1.Shard{{Id: 1, Leader: "n1", Established: true, Members: []*v1.Replica{
			{Node: "n1", Active: true}, {Node: "n4", Active: true, Learner: true, Standby: true, Lag: statename.NotableLag},
		}}},
	})
	for _, text := range []string{
		"<bdi>eu</bdi>", "epoch 3", `"good"> <dt>Standby lag</dt> <dd>0.4s`, "1 of 1 shard in <bdi>&lt;us&gt;", "preparing, 1 of 4 done",
		"n4: standby", "All are healthy", "Largest replica lag</dt><dd>0<",
	} {
		if !strings.Contains(page, text) {
			t.Errorf("the page lacks %q:\n%s", text, page)
		}
	}
}

func TestTheClusterPageShowsTheRecoveryPoint(t *testing.T) {
	if page := clusterPageFor(t, &v1.GetClusterResponse{}); strings.Contains(page, "Recovery point") {
		t.Error("a cluster that does not archive has a recovery point")
	}
	working := &v1.ArchiveStatus{Location: "s3://b/p", RecoveryPoint: timestamppb.Now()}
	failing := &v1.ArchiveStatus{Location: "/<b>", Problem: "n2: <i>denied", ShardsAwaitingBase: []uint32{1, 2}}
	for res, texts := range map[*v1.GetClusterResponse][]string{
		{Archive: working}: {`"good"> <dt>Recovery point</dt> <dd><time`, "s3://b/p"},
		{Archive: working, Alarms: []*v1.Alarm{{Name: archiveAlarm}}}: {`"bad"> <dt>Recovery point`},
		{Archive: &v1.ArchiveStatus{KeyChange: "keep <it>"}}:          {"Archive key:", "keep &lt;it&gt;"},
		{Archive: failing}: {`"warn"> <dt>Recovery point</dt> <dd>None yet`, "/&lt;b&gt;", "n2: &lt;i&gt;denied", "a base of 2 shards"},
	} {
		page := clusterPageFor(t, res)
		for _, text := range texts {
			if !strings.Contains(page, text) {
				t.Errorf("the page lacks %q:\n%s", text, page)
			}
		}
	}
}

func TestClusterPageNamesTheNodesThatAreBehind(t *testing.T) {
	page := clusterPageFor(t, &v1.GetClusterResponse{Nodes: []*v1.Node{{Name: "n1"}, {Name: "n2", Behind: &v1.NodeBacklog{Jobs: 9}}}})
	if strings.Count(page, "A node is overloaded") != 1 || !strings.Contains(page, "n2 is 9 jobs") {
		t.Error(page)
	}
}
