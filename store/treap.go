package store

import (
	"bytes"
	"sync/atomic"
)

// node is an immutable treap of rows. Each commit makes a new root that shares the
// unchanged nodes, so a root is a free snapshot. Priorities are hashes of the keys, so
// equal rows give equal trees.
type node struct {
	key, value  []byte
	priority    uint64
	left, right *node
	// commit identifies the commit that made the node, and may change it until it publishes its root. Zero means none.
	commit uint64
}

// commitIDs numbers the commits of all engines, since an engine shares nodes with those made by its Crash.
var commitIDs atomic.Uint64

// forCommit returns n, or a copy of it, for the given commit to change.
func (n *node) forCommit(commit uint64) *node {
	if n.commit == commit {
		return n
	}
	return &node{n.key, n.value, n.priority, n.left, n.right, commit}
}

// set returns the tree with key's value replaced or added.
func (n *node) set(commit uint64, key, value []byte, priority uint64) *node {
	// A key that exists below n has a priority no higher than n's, so a higher one is new here.
	if n == nil || priority > n.priority {
		left, right := n.split(key)
		return &node{key, value, priority, left, right, commit}
	}
	n = n.forCommit(commit)
	switch order := bytes.Compare(key, n.key); {
	case order < 0:
		n.left = n.left.set(commit, key, value, priority)
	case order > 0:
		n.right = n.right.set(commit, key, value, priority)
	default:
		n.value = value
	}
	return n
}

// remove returns the tree without key.
func (n *node) remove(commit uint64, key []byte) *node {
	if n == nil {
		return nil
	}
	order := bytes.Compare(key, n.key)
	if order == 0 {
		return merge(n.left, n.right)
	}
	if n = n.forCommit(commit); order < 0 {
		n.left = n.left.remove(commit, key)
	} else {
		n.right = n.right.remove(commit, key)
	}
	return n
}

// removeRange returns the tree without the keys in [start, end), which is not empty.
func (n *node) removeRange(start, end []byte) *node {
	before, rest := n.split(start)
	_, after := rest.split(end)
	return merge(before, after)
}

// get returns key's value.
func (n *node) get(key []byte) (value []byte, ok bool) {
	for n != nil {
		switch order := bytes.Compare(key, n.key); {
		case order < 0:
			n = n.left
		case order > 0:
			n = n.right
		default:
			return n.value, true
		}
	}
	return nil, false
}

// split returns the trees of the keys before key and of the others.
func (n *node) split(key []byte) (before, others *node) {
	if n == nil {
		return nil, nil
	}
	if bytes.Compare(n.key, key) < 0 {
		before, others = n.right.split(key)
		return &node{n.key, n.value, n.priority, n.left, before, 0}, others
	}
	before, others = n.left.split(key)
	return before, &node{n.key, n.value, n.priority, others, n.right, 0}
}

// merge joins two trees, all of whose keys are in order.
func merge(a, b *node) *node {
	switch {
	case a == nil:
		return b
	case b == nil:
		return a
	case a.priority >= b.priority:
		return &node{a.key, a.value, a.priority, a.left, merge(a.right, b), 0}
	}
	return &node{b.key, b.value, b.priority, merge(a, b.left), b.right, 0}
}

// priorityOf hashes a key (FNV-1a, and a finishing step because treaps compare the high bits).
func priorityOf(key []byte) uint64 {
	h := uint64(14695981039346656037)
	for _, c := range key {
		h = (h ^ uint64(c)) * 1099511628211
	}
	h = (h ^ h>>32) * 0x9e3779b97f4a7c15
	return h ^ h>>29
}

// treapIter iterates over a tree within bounds. path is the stack of nodes still to
// visit, with the current one last.
type treapIter struct {
	root       *node
	start, end []byte
	path       []*node
}

func (i *treapIter) SetBounds(start, end []byte) {
	i.start, i.end, i.path = bytes.Clone(start), bytes.Clone(end), i.path[:0]
}

func (i *treapIter) First() bool { return i.seek(i.start) }

func (i *treapIter) seek(key []byte) bool {
	i.path = i.path[:0]
	for n := i.root; n != nil; {
		if bytes.Compare(n.key, key) < 0 {
			n = n.right
			continue
		}
		i.path = append(i.path, n)
		n = n.left
	}
	return i.Valid()
}

func (i *treapIter) Next() bool {
	if !i.Valid() {
		return false
	}
	last := len(i.path) - 1
	n := i.path[last].right
	i.path = i.path[:last]
	for ; n != nil; n = n.left {
		i.path = append(i.path, n)
	}
	return i.Valid()
}

func (i *treapIter) Valid() bool {
	if len(i.path) == 0 {
		return false
	}
	return i.end == nil || bytes.Compare(i.path[len(i.path)-1].key, i.end) < 0
}

func (i *treapIter) Key() []byte   { return i.path[len(i.path)-1].key }
func (i *treapIter) Value() []byte { return i.path[len(i.path)-1].value }
