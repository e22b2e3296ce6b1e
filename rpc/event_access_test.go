package rpc

import (
	"context"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/carillon-scheduler/carillon/internal/api/access"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
	"github.com/carillon-scheduler/carillon/rpc/internal/convert"
	"github.com/carillon-scheduler/carillon/shard/backend"
)

// fixedRecords has one consumer and one token, and ignores deletions.
type fixedRecords struct {
	backend.ConsumerStore
	backend.AccessStore
	consumer *carillonv1.EventConsumer
	token    access.Token
}

func (r fixedRecords) Consumer(context.Context, string) (*carillonv1.EventConsumer, error) {
	return proto.CloneOf(r.consumer), nil
}

func (fixedRecords) DeleteConsumer(context.Context, string, uint64) error { return nil }

func (r fixedRecords) Tokens(context.Context) ([]access.Token, error) {
	return []access.Token{r.token}, nil
}

func TestAConsumerWithoutStoredGrantsTakesThoseOfItsOwnersToken(t *testing.T) {
	for name, c := range map[string]struct {
		filter        string
		grant         access.Grant
		issuedMS      int64
		owner, viewer int
	}{
		"the creator's token":          {"", grant(access.Viewer, "acme", "*"), 1000, 200, 200},
		"an operator's token":          {"acme", grant(access.Operator, "acme", "*"), 1000, 200, 403},
		"reissued before a commit":     {"", grant(access.Viewer, "acme", "*"), 3000, 200, 200},
		"reissued for the same tenant": {"acme", grant(access.Viewer, "acme", "*"), 5000, 200, 200},
		"reused for another tenant":    {"", grant(access.Viewer, "other", "*"), 5000, 403, 403},
		"reused for all tenants":       {"acme", grant(access.Viewer, "*", "*"), 5000, 403, 403},
	} {
		t.Run(name, func(t *testing.T) {
			g, records := newGuardedScene(t), fixedRecords{
				consumer: &carillonv1.EventConsumer{
					Name: "c", Owner: "token:etl", Filter: &carillonv1.EventFilter{Tenant: c.filter}, CreateTime: convert.Time(2000), CommitTime: convert.Time(4000),
				},
				token: access.Token{Name: "etl", Grants: []access.Grant{c.grant}, Created: time.UnixMilli(c.issuedMS)},
			}
			opts := Options{Logger: testLogger(t), Authenticator: g, Consumers: records, Access: records}
			g.handler = withHandlers(must(assembleOn(g.b, opts)))
			g.callers["token:etl"], g.callers["wider"] = records.token.Grants, []access.Grant{grant(access.Viewer, "*", "*")}
			for caller, status := range map[string]int{"token:etl": c.owner, "viewer": c.viewer, "wider": 403, "admin": 200} {
				g.as(caller, "DELETE /v1/event-consumers/c", "", status)
			}
		})
	}
}
