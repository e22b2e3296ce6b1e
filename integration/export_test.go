package integration

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"connectrpc.com/connect/v2"

	"github.com/carillon-scheduler/carillon/internal/testutil/testnet"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
	"github.com/carillon-scheduler/carillon/proto/carillon/v1/carillonv1connect"
)

func TestAnyNodeServesAnyPageOfAnExport(t *testing.T) {
	parallel(t)
	f := startFleet(t, 3, "--shards", "1")
	f.nodes[0].awaitStatus("three voters everywhere", whole)
	f.join(f.nodes[0]) // one of the four nodes has no replica
	f.nodes[0].createMany(40, func(i int) *carillonv1.JobSpec {
		return &carillonv1.JobSpec{Id: fmt.Sprint("j", i), Schedule: in(time.Hour), Payload: []byte(strings.Repeat("x", 128<<10))}
	})
	export := func(s *server) method[carillonv1.ExportShardRequest, carillonv1.ExportShardResponse] {
		return carillonv1connect.NewBackupServiceClient(testnet.RPCClient(s.http, s.url(""))).ExportShard
	}
	for first := range f.nodes {
		size, pages := 0, 0
		for req := (&carillonv1.ExportShardRequest{Shard: 1}); pages == 0 || req.PageToken != ""; pages++ {
			res := call(t, export(f.nodes[(first+pages)%len(f.nodes)]), req)
			if res.GetSnapshot().GetJobs() != 40 {
				t.Fatalf("the snapshot is %v", res.GetSnapshot())
			}
			size, req.PageToken = size+len(res.Rows), res.NextPageToken
		}
		if size < 40*128<<10 || size > 41*128<<10 || pages < 5 {
			t.Errorf("starting at node %d: %d bytes in %d pages", first+1, size, pages)
		}
	}

	holder := f.leader(0)
	other := f.others(holder)[0]
	token := call(t, export(holder), &carillonv1.ExportShardRequest{Shard: 1}).NextPageToken
	refused(t, connect.CodeNotFound, export(other), &carillonv1.ExportShardRequest{Shard: 2})
	refused(t, connect.CodeInvalidArgument, export(other), &carillonv1.ExportShardRequest{Shard: 1, PageToken: "?"})
	if code := holder.stop(); code != 0 {
		t.Errorf("a node with an open snapshot stops with code %d\n%s", code, holder.seen())
	}
	f.nodes = slices.DeleteFunc(f.nodes, func(s *server) bool { return s == holder })
	refused(t, connect.CodeAborted, export(other), &carillonv1.ExportShardRequest{Shard: 1, PageToken: token})
}
