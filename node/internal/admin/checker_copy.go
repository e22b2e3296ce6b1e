package admin

import (
	"context"

	"github.com/carillon-scheduler/carillon/node/replica"
	"github.com/carillon-scheduler/carillon/node/split"
	clusterv1 "github.com/carillon-scheduler/carillon/proto/carillon/cluster/v1"
	"github.com/carillon-scheduler/carillon/store"
)

// checkCopy compares the copy of a split with its parent. The parent needs no check of its own, because the children's covers its rows.
func (v *Checker) checkCopy(ctx context.Context, request replica.Verify, rows store.Source) (*clusterv1.VerificationResponse, error) {
	check, err := replica.CheckCopy(ctx, rows, request.Shard)
	if err != nil {
		return nil, err
	}
	if check.Problem != "" {
		v.logger.Error("the copy for a split failed verification", "shard", request.Shard, "index", request.Index, "problem", check.Problem)
	}
	v.CopyChecked(check)
	return split.VerificationOf(check, request.Index), nil
}

// slowSource throttles the reads of several shards with one slowReader's step. It leaves cancellation to its user, who would
// mistake a missing row for a mismatch.
type slowSource struct {
	store.Source
	step func() bool
}

func (s slowSource) Get(key []byte) ([]byte, bool, error) {
	s.step()
	return s.Source.Get(key)
}

func (s slowSource) NewIter(start, end []byte) (store.Iterator, error) {
	iter, err := s.Source.NewIter(start, end)
	if err != nil {
		return nil, err
	}
	return slowIterator{iter, s.step}, nil
}

type slowIterator struct {
	store.Iterator
	step func() bool
}

func (i slowIterator) Next() bool {
	i.step()
	return i.Iterator.Next()
}
