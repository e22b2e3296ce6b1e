package archiver

import "sync"

// knowledge is a part of what a history holds. Nodes exchange it, and merge it in any order.
type knowledge struct {
	history string
	shards  map[uint32]progress
	// control has the times that the control records can restore. Its indexes are unused.
	control run
	// recoveryMS is a time that can be restored for all shards and the control records, or 0.
	recoveryMS int64
}

// ledger is this node's knowledge of the cluster's current history. It is safe for concurrent use.
type ledger struct {
	mu    sync.Mutex
	known knowledge
	// abandoned has the sealed shards whose seals this node cannot usefully archive.
	abandoned map[uint32]bool
}

// follow makes a history the current one. The ledger forgets any other.
func (l *ledger) follow(history string) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.known.history != history {
		l.known, l.abandoned = knowledge{history: history, shards: map[uint32]progress{}}, map[uint32]bool{}
	}
}

// learn adds k, unless it is about another history.
func (l *ledger) learn(k knowledge) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if k.history == "" || k.history != l.known.history {
		return
	}
	for id, p := range k.shards {
		l.mergeLocked(id, p)
	}
	control := &l.known.control
	control.fromMS, control.coveredMS = earliest(control.fromMS, k.control.fromMS), max(control.coveredMS, k.control.coveredMS)
	l.known.recoveryMS = max(l.known.recoveryMS, k.recoveryMS)
}

func (l *ledger) mergeLocked(id uint32, p progress) {
	p = l.known.shards[id].merge(p)
	l.known.shards[id] = p
	if born, ok := p.ofChildren(); ok && min(p.seal.heir, p.seal.other) > id {
		l.mergeLocked(p.seal.heir, born)
		l.mergeLocked(p.seal.other, born)
	}
}

// of returns a shard's progress, which is zero if nothing is known.
func (l *ledger) of(id uint32) progress {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.known.shards[id]
}

// about returns the knowledge, with only some of the shards.
func (l *ledger) about(shards []uint32) knowledge {
	l.mu.Lock()
	defer l.mu.Unlock()
	k := l.known
	k.shards = make(map[uint32]progress, len(shards))
	for _, id := range shards {
		if p, ok := l.known.shards[id]; ok {
			k.shards[id] = p
		}
	}
	return k
}

// recoveryPoint returns the newest time that is known to be restorable, or 0. shards are those of the current map.
func (l *ledger) recoveryPoint(shards []uint32) int64 {
	l.mu.Lock()
	defer l.mu.Unlock()
	common := l.known.control
	for _, id := range shards {
		p := l.known.shards[id]
		if p.fromMS == 0 {
			return l.known.recoveryMS
		}
		common.fromMS, common.coveredMS = max(common.fromMS, p.fromMS), min(common.coveredMS, p.coveredMS)
	}
	if common.isRestorable(common.coveredMS) {
		l.known.recoveryMS = max(l.known.recoveryMS, common.coveredMS)
	}
	return l.known.recoveryMS
}

// abandon notes that this node will not archive a shard's seal. The ledger must be following a history.
func (l *ledger) abandon(id uint32) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.abandoned[id] = true
}

// needsSeal reports whether a sealed shard's seal is neither archived nor abandoned.
func (l *ledger) needsSeal(id uint32) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.known.shards[id].seal.index == 0 && !l.abandoned[id]
}
