package events

import (
	"context"
	"slices"
	"strings"

	"github.com/carillon-scheduler/carillon/internal/api/access"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
	"github.com/carillon-scheduler/carillon/rpc/internal/guard"
	"github.com/carillon-scheduler/carillon/shard/backend"
)

// TokenGrantStore completes the consumers that an earlier release wrote last, and so without grants, from their owners' tokens.
type TokenGrantStore struct {
	backend.ConsumerStore
	Records backend.AccessStore
}

func (s TokenGrantStore) Consumer(ctx context.Context, name string) (*carillonv1.EventConsumer, error) {
	c, err := s.ConsumerStore.Consumer(ctx, name)
	if c == nil || err != nil {
		return nil, err
	}
	return c, s.complete(ctx, c)
}

func (s TokenGrantStore) Consumers(ctx context.Context) ([]*carillonv1.EventConsumer, error) {
	all, err := s.ConsumerStore.Consumers(ctx)
	if err != nil {
		return nil, err
	}
	return all, s.complete(ctx, all...)
}

func (s TokenGrantStore) complete(ctx context.Context, consumers ...*carillonv1.EventConsumer) error {
	lacksGrants := func(c *carillonv1.EventConsumer) bool {
		return len(c.RequiredGrants) == 0 && strings.HasPrefix(c.Owner, tokenIdentityPrefix)
	}
	if !slices.ContainsFunc(consumers, lacksGrants) {
		return nil
	}
	tokens, err := s.Records.Tokens(ctx)
	if err != nil {
		return err
	}
	for _, c := range consumers {
		name := strings.TrimPrefix(c.Owner, tokenIdentityPrefix)
		if i := slices.IndexFunc(tokens, func(t access.Token) bool { return t.Name == name }); i >= 0 && lacksGrants(c) {
			c.RequiredGrants = presumedGrants(&tokens[i], c)
		}
	}
	return nil
}

// presumedGrants returns the grants for c, whose owner has the name of t. A token issued since the last commit may be a stranger's,
// unless it is limited to the tenant that c names. The consumer is then left to operators, explicitly, so that a reset by one of them
// does not count as a commit by the token.
func presumedGrants(t *access.Token, c *carillonv1.EventConsumer) []*carillonv1.Grant {
	grants := grantsFor(&access.Principal{Grants: t.Grants}, c.Filter)
	hasOtherTenants := func(g *carillonv1.Grant) bool { return !slices.Equal(g.Tenants, []string{c.Filter.GetTenant()}) }
	if t.Created.UnixMilli() > c.CommitTime.AsTime().UnixMilli() && slices.ContainsFunc(grants, hasOtherTenants) {
		return grantsFor(guard.Unrestricted, c.Filter)
	}
	return grants
}
