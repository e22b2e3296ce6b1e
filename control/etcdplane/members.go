package etcdplane

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/client/pkg/v3/types"
	"go.etcd.io/etcd/server/v3/etcdserver/api/membership"
	etcderrors "go.etcd.io/etcd/server/v3/etcdserver/errors"

	"github.com/carillon-scheduler/carillon/control"
)

const (
	// maxLearners lets the second and third nodes both be learners while they wait for each other.
	maxLearners = control.Voters - 1
	// memberTimeout bounds one membership change. etcd silently drops a change that overlaps with another.
	memberTimeout = 3 * time.Second
	// promoteEvery is the pause between attempts of a learner to become a voter.
	promoteEvery = 200 * time.Millisecond
)

// isMemberOfNode reports whether the member's name belongs to the given node, with any store.
func isMemberOfNode(m control.Member, node string) bool {
	digits, ok := strings.CutPrefix(m.Name, node+"-")
	return ok && len(digits) == control.StoreDigits
}

// Members reads the membership, which requires a majority. Errors: ErrUnavailable.
func (s *Server) Members(ctx context.Context) ([]control.Member, error) {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	members, err := s.etcd.Server.MemberList(ctx, &pb.MemberListRequest{Linearizable: true})
	if err != nil {
		return nil, fmt.Errorf("list members: %w", control.Unavailable(err))
	}
	return s.members(members), nil
}

// LocalMembers returns this member's own view of the membership, without contacting the others.
func (s *Server) LocalMembers() []control.Member { return s.members(s.etcd.Server.Cluster().Members()) }

func (s *Server) members(from []*membership.Member) []control.Member {
	leader := s.etcd.Server.Leader()
	members := make([]control.Member, 0, len(from))
	for _, m := range from {
		one := memberOf(m)
		one.Leader = m.ID == leader
		members = append(members, one)
	}
	return members
}

func memberOf(m *membership.Member) control.Member {
	one := control.Member{ID: uint64(m.ID), Name: m.Name, Learner: m.IsLearner, Started: len(m.ClientURLs) > 0}
	if len(m.PeerURLs) > 0 {
		one.PeerURL = m.PeerURLs[0]
	}
	return one
}

// MemberID returns this member's id.
func (s *Server) MemberID() uint64 { return uint64(s.etcd.Server.MemberID()) }

// Admit adds a joiner's member as a learner. It first removes any earlier member that has the joiner's address or node
// name; the caller must have checked that this member is unreachable. Repeating the call for a joiner that has not
// started yet changes nothing. Errors: ErrBusy, ErrUnavailable.
func (s *Server) Admit(ctx context.Context, j control.Joiner) (control.Admission, error) {
	admission, err := s.admit(ctx, j)
	if err != nil {
		return control.Admission{}, fmt.Errorf("admit member of node %s: %w", j.Name, err)
	}
	return admission, nil
}

func (s *Server) admit(ctx context.Context, j control.Joiner) (control.Admission, error) {
	if j.Name == "" || len(j.StoreUUID) < control.StoreDigits {
		return control.Admission{}, errors.New("its name or store is missing")
	}
	if err := checkPeerURL(j.PeerURL); err != nil {
		return control.Admission{}, err
	}
	if s.cfg.PeerURL == "" {
		return control.Admission{}, errors.New("this member has no PeerURL that others could reach")
	}
	release, err := s.beginChange()
	if err != nil {
		return control.Admission{}, err
	}
	defer release()
	members, err := s.Members(ctx)
	if err != nil {
		return control.Admission{}, err
	}
	// etcd refuses to join until a member can report the cluster's version, which a new cluster decides just after it becomes ready.
	if s.etcd.Server.ClusterVersion() == nil {
		return control.Admission{}, fmt.Errorf("%w: the cluster has not decided its etcd version yet", control.ErrBusy)
	}
	// A joiner keeps the addresses that it is given, so at least one of them has to be current.
	current := []string{s.cfg.PeerURL, aliasURL(s.cfg.PeerURL)}
	if slices.ContainsFunc(members, func(m control.Member) bool { return m.ID == s.MemberID() && !slices.Contains(current, m.PeerURL) }) {
		return control.Admission{}, fmt.Errorf("%w: this member has not recorded its address %s yet", control.ErrBusy, s.cfg.PeerURL)
	}
	plan := planAdmission(members, j)
	for _, m := range plan.remove {
		living := slices.Contains(j.Living, m.Name)
		if living && m.ID != s.MemberID() && !isMemberOfNode(m, j.Name) {
			return control.Admission{}, fmt.Errorf("%w: its address is recorded for member %s, which is alive and may have moved",
				control.ErrBusy, m.Name)
		}
		if living || m.ID == s.MemberID() {
			return control.Admission{}, fmt.Errorf("its name or address is in use by member %s, which is alive", m.Name)
		}
		if members, err = s.removeMember(ctx, m.ID); err != nil {
			return control.Admission{}, fmt.Errorf("remove previous member %s: %w", m.Name, err)
		}
	}
	if plan.add {
		if members, err = s.addLearner(ctx, j); err != nil {
			return control.Admission{}, err
		}
	}
	admission := control.Admission{ClusterID: s.cfg.Token, Members: members}
	if plan.add || plan.admitted {
		admission.InitialCluster = initialCluster(members)
	}
	return admission, nil
}

// admissionPlan lists the membership changes for a joiner.
type admissionPlan struct {
	remove []control.Member
	// admitted is true if the joiner's member exists and has not started, and add is true if it must be added. Neither
	// is set if there are enough members already.
	admitted, add bool
}

func planAdmission(members []control.Member, j control.Joiner) admissionPlan {
	var plan admissionPlan
	others := 0
	for _, m := range members {
		switch {
		case m.PeerURL != j.PeerURL && !isMemberOfNode(m, j.Name):
			others++
		case m.PeerURL == j.PeerURL && m.Name == control.MemberName(j.Name, j.StoreUUID) && m.Learner && !m.Started && !j.ClientOnly:
			plan.admitted = true
		default:
			// This includes the joiner's own earlier member if that has started, because its log and its votes are
			// lost.
			plan.remove = append(plan.remove, m)
		}
	}
	plan.add = !plan.admitted && !j.ClientOnly && (others < control.Voters || j.Successor)
	return plan
}

func initialCluster(members []control.Member) string {
	parts := make([]string, 0, len(members))
	seen := map[string]bool{"": true}
	for _, m := range members {
		name := m.Name
		if seen[name] {
			name = strconv.FormatUint(m.ID, 16) // etcd treats members with the same name as one
		}
		seen[name] = true
		parts = append(parts, name+"="+m.PeerURL)
	}
	return strings.Join(parts, ",")
}

// beginChange ensures that this member runs only one membership change at a time.
func (s *Server) beginChange() (release func(), err error) {
	select {
	case s.admission <- struct{}{}:
		return func() { <-s.admission }, nil
	default:
		return nil, control.ErrBusy
	}
}

func (s *Server) addLearner(ctx context.Context, j control.Joiner) ([]control.Member, error) {
	ctx, cancel := context.WithTimeout(ctx, memberTimeout)
	defer cancel()
	urls, err := types.NewURLs([]string{j.PeerURL})
	if err != nil {
		return nil, fmt.Errorf("parse its address: %w", err)
	}
	// The member id is a hash of these values, which makes it different from every earlier id.
	now := time.Now()
	salt := s.cfg.Token + j.StoreUUID + strconv.FormatInt(now.UnixNano(), 16)
	m := membership.NewMemberAsLearner(control.MemberName(j.Name, j.StoreUUID), urls, salt, &now)
	members, err := s.etcd.Server.AddMember(ctx, *m)
	if err != nil {
		return nil, fmt.Errorf("add member: %w", changeError(err))
	}
	return s.members(members), nil
}

// RemoveMember removes the member of a store, if there is one. Errors: ErrBusy, ErrUnavailable.
func (s *Server) RemoveMember(ctx context.Context, storeUUID string) error {
	release, err := s.beginChange()
	if err != nil {
		return fmt.Errorf("remove member of store %s: %w", storeUUID, err)
	}
	defer release()
	members, err := s.Members(ctx)
	if err != nil {
		return fmt.Errorf("remove member of store %s: %w", storeUUID, err)
	}
	doomed, err := membersOf(members, storeUUID)
	if err != nil {
		return err
	}
	for _, m := range doomed {
		if _, err := s.removeMember(ctx, m.ID); err != nil {
			return fmt.Errorf("remove member %s: %w", m.Name, err)
		}
	}
	return nil
}

// membersOf returns the members that belong to a store. It returns an error if that is the cluster's only member.
func membersOf(members []control.Member, storeUUID string) (doomed []control.Member, err error) {
	if len(storeUUID) < control.StoreDigits {
		return nil, fmt.Errorf("remove member: %q is not a store UUID", storeUUID)
	}
	for _, m := range members {
		if !strings.HasSuffix(m.Name, "-"+storeUUID[:control.StoreDigits]) {
			continue
		}
		if len(members) == 1 {
			return nil, fmt.Errorf("remove member %s: it is the only member", m.Name)
		}
		doomed = append(doomed, m)
	}
	return doomed, nil
}

func (s *Server) removeMember(ctx context.Context, id uint64) ([]control.Member, error) {
	ctx, cancel := context.WithTimeout(ctx, memberTimeout)
	defer cancel()
	members, err := s.etcd.Server.RemoveMember(ctx, id)
	if errors.Is(err, membership.ErrIDNotFound) || errors.Is(err, membership.ErrIDRemoved) {
		return s.Members(ctx)
	}
	if err != nil {
		return nil, changeError(err)
	}
	return s.members(members), nil
}

// changeError wraps err in ErrBusy if the change can simply be retried, and in ErrUnavailable otherwise.
func changeError(err error) error {
	for _, busy := range []error{
		etcderrors.ErrUnhealthy, etcderrors.ErrNotEnoughStartedMembers, membership.ErrTooManyLearners,
		membership.ErrPeerURLexists, membership.ErrIDExists,
	} {
		if errors.Is(err, busy) {
			return fmt.Errorf("%w: %w", control.ErrBusy, err)
		}
	}
	return control.Unavailable(err)
}

// AwaitVote returns when this member is a voter, and must be called at every start. A learner promotes itself once it has caught up
// with the leader, three members have started and isEligible returns true. While there are three other voters, it does so only if
// isSuccessor reports that NextVoter names it. Errors: ErrRemoved, or ctx's error.
func (s *Server) AwaitVote(ctx context.Context, isEligible func() bool, isSuccessor func([]control.Member) bool) error {
	retry := time.NewTicker(promoteEvery)
	defer retry.Stop()
	for {
		if s.voter() {
			return nil
		}
		if members := s.LocalMembers(); isEligible() && (mayVote(members, s.MemberID()) || isSuccessor(members)) {
			s.promote(ctx)
		}
		select {
		case <-ctx.Done():
			return fmt.Errorf("become a voter: %w", ctx.Err())
		case <-s.etcd.Server.StoppingNotify():
			return fmt.Errorf("become a voter: %w", s.whyStopped(ctx))
		case <-retry.C:
		}
	}
}

// voter reports whether this member knows that it is a voter. A new member may not be in its own member list yet.
func (s *Server) voter() bool {
	self := s.etcd.Server.Cluster().Member(s.etcd.Server.MemberID())
	return self != nil && !self.IsLearner
}

// mayVote reports whether a learner may become a voter. Three members must have started, because one that was only
// admitted may never start. A voter's seat must also remain after counting the started learners with lower ids, so
// that two learners admitted for a single vacancy are not both promoted.
func mayVote(members []control.Member, self uint64) bool {
	started, votes := 0, 0
	for _, m := range members {
		if m.Started {
			started++
		}
		if !m.Learner || m.Started && m.ID < self {
			votes++
		}
	}
	return started >= control.Voters && votes < control.Voters
}

// promote makes one attempt to promote this member. etcd refuses an attempt that comes too early, and the caller
// retries.
func (s *Server) promote(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, memberTimeout)
	defer cancel()
	// A learner keeps following a dead leader until a new one is elected, and PromoteMember would call the dead one in
	// a tight loop. A linearizable read waits for a working leader first.
	err := s.etcd.Server.LinearizableReadNotify(ctx)
	if err == nil {
		_, err = s.etcd.Server.PromoteMember(ctx, s.MemberID())
	}
	if err != nil {
		s.cfg.Logger.Debug("etcd member not promoted", "member", s.cfg.Name, "error", err)
	}
}

// SetPeerURL writes the configured PeerURL to this member's record if the record holds a different one. That is the
// case for a member that has run alone until now, and for a node that has moved. It must be called after Ready and
// requires a majority. Errors: ErrBusy, ErrUnavailable.
func (s *Server) SetPeerURL(ctx context.Context) error {
	self := s.etcd.Server.Cluster().Member(s.etcd.Server.MemberID())
	if s.cfg.PeerURL == "" || self != nil && len(self.PeerURLs) == 1 && self.PeerURLs[0] == s.cfg.PeerURL {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, memberTimeout)
	defer cancel()
	// A new leader's raft silently drops a membership change until it knows that the entries from before its election
	// are applied. That may not be so when Ready returns, but it is once a later linearizable read has completed.
	if err := s.etcd.Server.LinearizableReadNotify(ctx); err != nil {
		return fmt.Errorf("set peer URL %s: %w", s.cfg.PeerURL, control.Unavailable(err))
	}
	err := s.recordPeerURL(ctx, s.cfg.PeerURL)
	// etcd refuses a URL that another member still has. Members that swap addresses would wait for each other, so this one gives
	// up its old URL first.
	if alias := aliasURL(s.cfg.PeerURL); errors.Is(err, membership.ErrPeerURLexists) && self != nil &&
		!slices.Contains(self.PeerURLs, alias) {
		err = errors.Join(err, s.recordPeerURL(ctx, alias))
	}
	if err != nil {
		return fmt.Errorf("set peer URL %s: %w", s.cfg.PeerURL, changeError(err))
	}
	return nil
}

func (s *Server) recordPeerURL(ctx context.Context, peerURL string) error {
	_, err := s.etcd.Server.UpdateMember(ctx, membership.Member{
		ID: s.etcd.Server.MemberID(), RaftAttributes: membership.RaftAttributes{PeerURLs: []string{peerURL}},
	})
	return err
}
