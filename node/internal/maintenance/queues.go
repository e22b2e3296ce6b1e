package maintenance

import (
	"context"

	"github.com/carillon-scheduler/carillon/control"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// PutQueue stores a queue's settings. See backend.QueueStore.
func (s *Settings) PutQueue(ctx context.Context, q *storagev1.QueueSettings, expected uint64) (*storagev1.QueueSettings, error) {
	stored, err := s.put(ctx, control.Setting{Queue: q}, expected)
	return stored.Queue, err
}

// Queue returns a queue's settings.
func (s *Settings) Queue(ctx context.Context, name string) (*storagev1.QueueSettings, error) {
	one, err := s.get(ctx, control.Queue, name)
	return one.Queue, err
}

// Queues returns the settings of all queues that have any, ordered by name.
func (s *Settings) Queues(ctx context.Context) ([]*storagev1.QueueSettings, error) {
	all, err := s.list(ctx, control.Queue)
	queues := make([]*storagev1.QueueSettings, 0, len(all))
	for _, one := range all {
		queues = append(queues, one.Queue)
	}
	return queues, err
}

// DeleteQueue removes a queue's settings. The queue continues with the defaults.
func (s *Settings) DeleteQueue(ctx context.Context, name string, expected uint64) error {
	_, err := s.put(ctx, control.Setting{Queue: &storagev1.QueueSettings{Name: name, Deleted: true}}, expected)
	return err
}

// PutPauseRule stores a pause rule, which may be marked as deleted. See backend.PauseStore.
func (s *Settings) PutPauseRule(ctx context.Context, r *storagev1.PauseRule, expected uint64) (*storagev1.PauseRule, error) {
	stored, err := s.put(ctx, control.Setting{Rule: r}, expected)
	return stored.Rule, err
}

// PauseRule returns a pause rule.
func (s *Settings) PauseRule(ctx context.Context, id string) (*storagev1.PauseRule, error) {
	one, err := s.get(ctx, control.PauseRule, id)
	return one.Rule, err
}

// PauseRules returns all pause rules, ordered by id.
func (s *Settings) PauseRules(ctx context.Context) ([]*storagev1.PauseRule, error) {
	all, err := s.list(ctx, control.PauseRule)
	rules := make([]*storagev1.PauseRule, 0, len(all))
	for _, one := range all {
		rules = append(rules, one.Rule)
	}
	return rules, err
}
