package client

import (
	"context"
	"iter"

	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// Reconcile compares the occurrences that schedules name in a time range with their
// recorded outcomes. It iterates over pages, each of which reports on a different part of
// the occurrences, so the range is free of gaps only if every page is and the iteration
// ends without an error. An empty tenant means all tenants that the caller may read.
//
//	for page, err := range c.Reconcile(ctx, &carillonv1.ReconcileRequest{From: yesterday}) {
//		if err != nil {
//			return err
//		}
//		for _, gap := range page.GetGaps() {
//			log.Printf("%s at %v: %s", gap.GetJobId(), gap.GetTime().AsTime(), gap.GetDetail())
//		}
//	}
func (c *Client) Reconcile(
	ctx context.Context, req *carillonv1.ReconcileRequest,
) iter.Seq2[*carillonv1.ReconcileResponse, error] {
	return pages(ctx, c, standard, c.reconciler.Reconcile, req)
}
