package integration

import (
	"fmt"
	"testing"

	"github.com/carillon-scheduler/carillon/internal/testutil/testnet"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
	"github.com/carillon-scheduler/carillon/proto/carillon/v1/carillonv1connect"
)

func TestTheAuditLogSurvivesTheLossOfANode(t *testing.T) {
	parallel(t)
	f := startFleet(t, 3, "--shards", "4")
	createQueue := func(s *server, name string) error {
		queues := carillonv1connect.NewQueueServiceClient(testnet.RPCClient(s.http, s.url("")))
		_, err := try(queues.CreateQueue, &carillonv1.CreateQueueRequest{Queue: &carillonv1.Queue{Name: name}})
		return err
	}
	// recorded reports whether s lists the successful creation of a queue through the given node.
	recorded := func(s *server, queue string, through *server) bool {
		audit := carillonv1connect.NewAuditServiceClient(testnet.RPCClient(s.http, s.url("")))
		res, err := try(audit.ListAuditRecords, &carillonv1.ListAuditRecordsRequest{Target: "queue/" + queue})
		records := res.GetRecords()
		return err == nil && len(records) == 1 && records[0].GetOutcome() == "ok" && records[0].GetNode() == f.name(through)
	}
	for _, s := range f.nodes {
		if err := createQueue(s, f.name(s)); err != nil {
			t.Fatal(err)
		}
		await(t, "the outcome is recorded", func() bool { return recorded(s, f.name(s), s) })
	}
	f.verify()
	f.nodes[0].kill()
	for _, survivor := range f.nodes[1:] {
		for _, s := range f.nodes {
			await(t, "the record of "+f.name(s)+" is listed", func() bool { return recorded(survivor, f.name(s), s) })
		}
	}
	attempt := 0
	await(t, "a further change is made", func() bool {
		attempt++
		return createQueue(f.nodes[1], fmt.Sprint("later-", attempt)) == nil
	})
	await(t, "that change is recorded", func() bool { return recorded(f.nodes[2], fmt.Sprint("later-", attempt), f.nodes[1]) })
}
