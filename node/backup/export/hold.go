package export

import (
	"context"
	"sync"
	"time"
)

const (
	// holdTimeout limits how long a call waits for the SealHold.
	holdTimeout = 5 * time.Second
	// The pause after a renewal is renewPauseFactor times as long as that took, and at least minRenewPause. A slow or unavailable
	// control plane therefore takes at most a tenth of a long export's time.
	renewPauseFactor = 9
	minRenewPause    = 10 * time.Second
)

// SealHold delays the seal of a split, so that a backup finds every shard of its layout. It expires unless it is renewed.
type SealHold interface {
	Renew(ctx context.Context) error
	Release(ctx context.Context) error
}

// Holder keeps a SealHold while this node serves pages. It ignores failures, so that an export outlasts an outage of the control
// plane. A sealed shard is never exported, so at worst the backup has to start again. It is safe for concurrent use.
type Holder struct {
	hold SealHold

	mu sync.Mutex
	// due is the earliest time of the next renewal.
	due time.Time
}

// NewHolder returns a Holder that takes the hold with the first page.
func NewHolder(hold SealHold) *Holder { return &Holder{hold: hold} }

// renew takes or extends the hold, unless another call has tried recently or is still trying.
func (h *Holder) renew(ctx context.Context) {
	began := time.Now()
	if !h.claimRenewal(began) {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, holdTimeout)
	defer cancel()
	_ = h.hold.Renew(ctx)
	h.setDue(time.Now().Add(max(minRenewPause, renewPauseFactor*time.Since(began))))
}

// release ends the hold. The next page takes it again.
func (h *Holder) release(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, holdTimeout)
	defer cancel()
	_ = h.hold.Release(ctx)
	h.setDue(time.Time{})
}

// claimRenewal reports whether a renewal is due, and if so leaves it to the caller alone.
func (h *Holder) claimRenewal(now time.Time) bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	if now.Before(h.due) {
		return false
	}
	h.due = now.Add(minRenewPause)
	return true
}

func (h *Holder) setDue(due time.Time) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.due = due
}
