package split

import (
	"math/bits"
	"slices"
	"strings"

	"github.com/carillon-scheduler/carillon/control"
	"github.com/carillon-scheduler/carillon/node/replica"
	clusterv1 "github.com/carillon-scheduler/carillon/proto/carillon/cluster/v1"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
	"github.com/carillon-scheduler/carillon/shard"
)

// This file has each store's side of a split.

// verificationPrefix begins the ids of a coordinator's Verify commands.
const verificationPrefix = "split-"

// Report is a store's description of its replica of the parent.
type Report = clusterv1.ReportSplitResponse

var copyStates = map[replica.CopyState]clusterv1.CopyState{
	replica.CopyRunning:     clusterv1.CopyState_COPY_STATE_RUNNING,
	replica.CopyComplete:    clusterv1.CopyState_COPY_STATE_COMPLETE,
	replica.CopyVerified:    clusterv1.CopyState_COPY_STATE_VERIFIED,
	replica.CopyMismatch:    clusterv1.CopyState_COPY_STATE_MISMATCH,
	replica.ChildrenStarted: clusterv1.CopyState_COPY_STATE_CHILDREN_STARTED,
}

// ReportOf describes a replica, whose status is zero if the store has none. m is the node's map. The caller adds the sizes and the
// verification.
func ReportOf(s replica.Status, m *shard.Map) *Report {
	return &Report{
		HasReplica: s.ReplicaID != 0, Healthy: slices.Contains(s.Conf.Voters, s.ReplicaID) && s.LeaderStore != "" && !s.Installing,
		Applied: s.Applied, MapVersion: m.Version(), Heir: s.Split.Heir, Sealed: s.Split.Sealed, Copy: copyStates[s.Split.Copy],
		CopiedRows: s.Split.Rows,
	}
}

// IsCopyVerification reports whether the Verify command with this id asks for replica.CheckCopy instead of the usual checks.
func IsCopyVerification(id string) bool { return strings.HasPrefix(id, verificationPrefix) }

// VerificationOf converts the check of a copy at a log index for a Report.
func VerificationOf(check replica.CopyCheck, index uint64) *clusterv1.VerificationResponse {
	found := &clusterv1.VerificationResponse{
		State: clusterv1.VerificationState_VERIFICATION_STATE_DONE, Index: index, Digest: check.Digests[0] ^ bits.RotateLeft64(check.Digests[1], 1),
	}
	switch {
	case !check.Complete:
		found.State, found.Reason = clusterv1.VerificationState_VERIFICATION_STATE_FAILED, "the copy was not complete"
	case check.Problem != "":
		found.ViolationCount, found.Violations = 1, []*clusterv1.Violation{{Detail: strings.ToValidUTF8(check.Problem, "\uFFFD")}}
	}
	return found
}

// MayCreate reports whether a store whose map is m may create an empty replica of a shard. It must not while it has one of the shard's
// ancestors, from which it will get the rows, nor while its map is too old to name the ancestors. hasReplica leaves out those that
// are detached.
func MayCreate(m *shard.Map, id uint32, hasReplica func(shard uint32) bool) bool {
	for s, ok := m.BirthOf(id); ok; s, ok = m.BirthOf(s.Parent) {
		if hasReplica(s.Parent) {
			return false
		}
	}
	return m.Has(id)
}

// IsObsolete reports whether stores must remove their replicas of a shard. r and m must come from one call of GetSplit.
func IsObsolete(r control.SplitRecord, m *shard.Map, id uint32) bool {
	return m.IsRetired(id) && (r.Parent != id || !r.IsRunning())
}

// Holdings are a store's replicas, and the desired placements that it knows.
type Holdings struct {
	Store   string
	Map     *shard.Map
	Desired map[uint32]control.Shard
	// StatusOf returns the zero Status if the store has no replica of a shard.
	StatusOf func(shard uint32) replica.Status
}

// MustKeep reports whether the store must keep an obsolete parent, because it is the standby of a descendant whose rows it lacks. The
// parent may then be its region's only copy. The store should detach it, so that the descendants can receive snapshots.
func (h Holdings) MustKeep(parent uint32) bool {
	s := h.StatusOf(parent)
	return s.Applied > 0 && slices.ContainsFunc(h.Map.Descendants(parent), func(id uint32) bool {
		placed, isKnown := h.Desired[id]
		isStandby := slices.ContainsFunc(placed.Standbys, func(r control.Replica) bool { return r.Store == h.Store })
		return (isStandby || !isKnown && slices.Contains(s.Conf.Learners, s.ReplicaID)) && h.StatusOf(id).Applied == 0
	})
}

// Of returns the split that a replica of parent reports.
func Of(parent uint32, s replica.SplitStatus) shard.Split {
	return shard.Split{Parent: parent, Heir: s.Heir, Other: s.Other, Pivot: s.Pivot, Version: s.Version}
}

// Message returns a split as log commands name it.
func Message(s shard.Split) *storagev1.Split {
	return &storagev1.Split{Parent: s.Parent, Heir: s.Heir, Other: s.Other, Pivot: uint32(s.Pivot), MapVersion: s.Version}
}

// FromMessage is the inverse of Message.
func FromMessage(s *storagev1.Split) shard.Split {
	return shard.Split{Parent: s.Parent, Heir: s.Heir, Other: s.Other, Pivot: uint16(s.Pivot), Version: s.MapVersion}
}
