// Package control defines the records of the control plane: the cluster's identity, its stores and shards, the desired
// and actual placement of replicas, the leader of each shard, the settings of queues and tenants, and the pause rules.
// Jobs, executions and worker leases belong to the shards and are never stored here. It does not depend on etcd.
//
// The [Plane] interface has two implementations. Package etcdplane has the one that a server uses. [Memory] is
// synchronous, starts no goroutine and can inject failures; it serves tests, simulations and embedded test servers.
// Both call the rules in this package, such as [SuccessorShard]. Package node creates one plane per process, and a
// [Keeper] that manages the leader leases of the shards which that process leads.
//
// Package placement decides where replicas and leaderships go. Each change to a shard's desired replicas ([Shard])
// increments its generation, and the shard's leader publishes the generation that its group has reached ([Actual]).
//
// Leader fencing does not depend on the control plane: a leader is fenced by its raft term in the shard's own state. A
// shard with a raft majority keeps working while the control plane is unavailable. See docs/internals/replication.md.
//
// # Concurrency
//
// The Run and Watch methods block until their context ends. Campaign blocks until it wins or its context ends. Every
// other method that takes a context is a request that ends with it, and is safe for concurrent use.
//
// The package is not stable: any release may change it.
package control

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"google.golang.org/protobuf/proto"

	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
	"github.com/carillon-scheduler/carillon/shard"
)

// Slots is how many slots job ids hash to. It is part of the disk format.
const Slots = 4096

// Limits of the control plane.
const (
	// MaxShards limits the shards in a cluster. Every shard needs at least one slot.
	MaxShards = Slots
	// MaxSettings limits the number of queues, of tenants and of pause rules, not counting deleted ones.
	MaxSettings = 20_000
	// CASAttempts limits the retries of a compare-and-swap that conflicts with other writers.
	CASAttempts = 16
	// maxSettingNames limits each kind together with its tombstones, which every shard keeps in memory.
	maxSettingNames = 200_000
)

var (
	// ErrUnavailable means that there is no quorum, the request timed out, or the process is shutting down. The
	// request may or may not have taken effect.
	ErrUnavailable = errors.New("control plane unavailable")
	// ErrNoMap means that the slot map is missing or invalid. On an initialized store this raises an alarm, and a
	// default map must never be used instead.
	ErrNoMap = errors.New("slot map missing or damaged")
	// ErrOtherCluster means that the control plane and the store's disk belong to different clusters.
	ErrOtherCluster = errors.New("control plane belongs to another cluster")
	// ErrRolledBack means that the control plane has recorded more starts of this store than its disk has.
	ErrRolledBack = errors.New("disk was rolled back or copied")
	// ErrLapsed means that the store's lease has expired and no Beat has led to a new one yet. It wraps
	// ErrUnavailable.
	ErrLapsed = fmt.Errorf("store lease lapsed: %w", ErrUnavailable)
	// ErrNotRegistered means that the call needs the store's lease, but Register has not succeeded yet.
	ErrNotRegistered = errors.New("store not registered")
	// ErrTooMany means that MaxSettings has been reached, or the limit on names that includes deleted settings.
	ErrTooMany = errors.New("too many settings")
)

// VersionError reports that the version passed to PutSetting is not the current one.
type VersionError struct {
	Kind     SettingKind
	Name     string
	Expected uint64
	// Current is the stored version, or 0 if the name does not exist or was deleted.
	Current uint64
}

func (e *VersionError) Error() string {
	return fmt.Sprintf("%s %q has version %d, not %d", e.Kind, e.Name, e.Current, e.Expected)
}

// Plane is one process's client of the control plane. Its methods are safe for concurrent use.
type Plane interface {
	RecordPlane
	RegistryPlane
	AccessPlane
	SplitPlane
	ReplicaDropper

	// Bootstrap creates the cluster's identity, shards and slot map, once. A later call, even by another store or with
	// a different number of shards, only completes a bootstrap that a crash interrupted. It must be called only for a
	// store that holds no shard yet. Errors: ErrOtherCluster, ErrUnavailable.
	Bootstrap(ctx context.Context, seed Seed) error
	// Register records the store, assigns it a permanent node id and grants its lease. Errors: ErrRolledBack,
	// ErrOtherCluster, ErrStoreGone, ErrOldBinary, ErrUnavailable.
	Register(ctx context.Context, store Store) (Registration, error)
	// Map reads the slot map and the shards. Errors: ErrNoMap, ErrUnavailable.
	Map(ctx context.Context) (*Map, error)

	// Beat reports that the store's main loop is alive. It does not block. Without beats, the store's lease expires after
	// LeaseTTL, together with the leader leases attached to it. The lease is granted again when the beats resume.
	Beat()
	// AcquireLeaders acquires the leader lease of each claimed shard, unless the stored record has a higher epoch, or
	// the same epoch and another store. The grants are in the order of the claims, and none is returned with an error.
	// Acquiring a lease that is already held changes nothing. Errors: ErrNotRegistered, ErrLapsed, ErrUnavailable.
	AcquireLeaders(ctx context.Context, claims []LeaderClaim) ([]LeaderGrant, error)
	// WatchLeaders calls fn for every existing leader record and then for each change, one at a time. When ctx ends,
	// it returns ctx's error. After a compaction or an outage of the control plane it reads all records again, so fn
	// may see a record twice but always sees the newest. fn must neither block nor call the plane.
	WatchLeaders(ctx context.Context, fn func(LeaderRecord)) error

	// Stores lists all registered stores in order of their node ids. Errors: ErrUnavailable.
	Stores(ctx context.Context) ([]StoreRecord, error)
	// WatchStores calls fn for the existing stores and then whenever the result of Stores may have changed. When ctx
	// ends, it returns ctx's error. fn must neither block nor call the plane.
	WatchStores(ctx context.Context, fn func()) error
	// SetStoreState sets a store's desired state. The controller passes its term, and an operator's request passes
	// nil. A store that is gone stays gone. Errors: ErrDeposed, ErrNoStore, ErrStoreGone, ErrUnavailable.
	SetStoreState(ctx context.Context, term *Term, store string, state StoreState) error
	// WatchShards is like WatchLeaders, for the desired placement of shards.
	WatchShards(ctx context.Context, fn func(Shard)) error
	// ChangeShard stores next as a shard's desired placement, provided that the basis by is still current. Each
	// replica in next must be desired already, have been dropped since the group's last published configuration, or
	// have a new id. Repeating a change that is already stored is not an error. Errors: ErrDeposed, *GenError,
	// ErrMoved, ErrNoShard, ErrUnavailable.
	ChangeShard(ctx context.Context, term *Term, next Shard, by Basis) error
	// Placement reads a consistent View. It leaves each StoreView.For at zero. Errors: ErrUnavailable.
	Placement(ctx context.Context) (View, error)
	// PublishShards stores the actual configurations of shards, and is called by their leaders. The results report, in
	// order, which were stored. One is rejected if another generation is now desired or a later epoch has already
	// published. Errors: ErrUnavailable.
	PublishShards(ctx context.Context, actuals []Actual) ([]bool, error)
	// WatchActual is like WatchLeaders, for the published configurations of shards.
	WatchActual(ctx context.Context, fn func(Actual)) error
	// Campaign waits until this store is elected as the controller. The term lasts as long as the store's lease, or
	// until Resign. Run must be running. Errors: ErrNotRegistered, ErrLapsed, ErrUnavailable.
	Campaign(ctx context.Context) (*Term, error)
	// Resign ends a term. Errors: ErrUnavailable.
	Resign(ctx context.Context, term *Term) error

	// PutSetting stores s if its current version is expected, where 0 means that it must not exist. It returns s with
	// its new version. A name's version only increases, even across deletion: to delete a setting, put it with Deleted
	// set, and it remains as a tombstone. Errors: *VersionError, ErrTooMany, ErrUnavailable.
	PutSetting(ctx context.Context, s Setting, expected uint64) (Setting, error)
	// GetSetting reads one setting; ok is false if there is none. A tombstone is returned with Deleted set.
	GetSetting(ctx context.Context, kind SettingKind, name string) (s Setting, ok bool, err error)
	// ListSettings reads all settings of a kind, sorted by name. It includes deleted ones, because shards must learn
	// of deletions.
	ListSettings(ctx context.Context, kind SettingKind) ([]Setting, error)
	// WatchSettings is like WatchLeaders, for settings.
	WatchSettings(ctx context.Context, fn func(Setting)) error
	// RemoveTombstone removes a deleted setting, unless it has changed. The caller must have passed its version to
	// RaiseSettingsFloor. Errors: ErrUnavailable.
	RemoveTombstone(ctx context.Context, s Setting) error

	// WatchRegions calls fn with the record if it exists, and then after each change. When ctx ends, it returns ctx's error. fn must
	// neither block nor call the plane.
	WatchRegions(ctx context.Context, fn func(Regions)) error

	// Health reports the state of the control plane. It never fails, because unavailability is part of the report.
	Health(ctx context.Context) Health
	// Run renews the store's lease as long as Beat is called. When ctx ends, it returns nil.
	Run(ctx context.Context) error
}

// Restorer is a control plane that keeps its data apart from the shards, and can be rebuilt from their copies. It is not part of
// Plane, because the plane in memory cannot lose data.
type Restorer interface {
	RecordPlane
	RestoreMap(ctx context.Context, m *Map, store string) (bool, error)
	RestoreSettings(ctx context.Context, applied []Setting) ([]RestoredSetting, error)
	ReissueSetting(ctx context.Context, s Setting, floor uint64) (bool, error)
}

// Seed describes a new cluster for Bootstrap.
type Seed struct {
	ClusterID string
	// Shards is the number of shards, from 1 to MaxShards. They are numbered from 1, because 0 is the store's own key
	// span.
	Shards int
	// Stores are the UUIDs of the stores that hold the initial replicas. Each shard is placed on up to MaxReplicas of
	// them. The first replica, which is the preferred leader, rotates among the stores.
	Stores []string
	// AutoSplit turns on automatic splits.
	AutoSplit bool
}

// ValidateSeed checks the argument of Bootstrap.
func ValidateSeed(s Seed) error {
	switch {
	case s.ClusterID == "":
		return errors.New("bootstrap cluster: ClusterID is empty")
	case len(s.Stores) == 0 || slices.Contains(s.Stores, ""):
		return errors.New("bootstrap cluster: Stores is empty")
	case len(slices.Compact(slices.Sorted(slices.Values(s.Stores)))) != len(s.Stores):
		return errors.New("bootstrap cluster: Stores contains a duplicate")
	case s.Shards < 1 || s.Shards > MaxShards:
		return fmt.Errorf("bootstrap cluster: Shards is %d, must be 1 to %d", s.Shards, MaxShards)
	}
	return nil
}

// Store identifies this process's data directory to the control plane.
type Store struct {
	ClusterID string
	UUID      string
	// Name is the name that the operator gave the node. Addr is where other nodes and clients reach it.
	Name string
	Addr string
	// Boots counts the starts with this disk, including the current one. BootID uniquely identifies the current start.
	Boots  uint64
	BootID string
	// Level is the highest level of the state machine that this process's binary supports.
	Level uint32
	// Locality is where the node runs. It replaces the locality of the store's previous start.
	Locality Locality
}

// ValidateStore checks the argument of Register.
func ValidateStore(s Store) error {
	switch {
	case s.ClusterID == "":
		return errors.New("register store: ClusterID is empty")
	case s.UUID == "":
		return errors.New("register store: UUID is empty")
	case s.BootID == "":
		return errors.New("register store: BootID is empty")
	case s.Boots == 0:
		return errors.New("register store: Boots is 0")
	}
	return nil
}

// Registration is the result of Register.
type Registration struct {
	// NodeID is a small number, never reused.
	NodeID uint64
	// Boots is the number of starts recorded before this one, or 0 for a new store.
	Boots uint64
}

// Map assigns each slot to a shard and lists the desired placement of the shards.
type Map struct {
	ClusterID string
	// Version grows by one with every split.
	Version uint64
	// Slots[i] is the shard of slot i.
	Slots [Slots]uint32
	// Shards is sorted by id.
	Shards []Shard
	// Splits are the splits that have led to this version, oldest first.
	Splits []shard.Split
}

// Shard is the desired placement of one raft group.
type Shard struct {
	ID uint32
	// Gen is the placement generation. It increases with every change of the replicas.
	Gen      uint64
	Replicas []Replica
	// Standbys are the replicas that have no vote. They share their ids with Replicas, so a replica can move between the two lists.
	Standbys []Replica
	// NextRID is the next replica id to assign. Ids are never reused.
	NextRID uint64
	// Dropped are the replicas that were desired at some point since the group's last published generation, but no
	// longer are. Each may have been created and added to the group meanwhile, so its store cannot take another
	// replica of the shard. Each may be desired again.
	Dropped []Replica
	// Frozen is set while the shard is being split. Its children inherit its replicas, so those cannot change.
	Frozen bool
}

// Replica is one copy of a shard.
type Replica struct {
	RID   uint64
	Store string
}

// LeaderClaim requests a shard's leader lease at an epoch, which is the raft term of the leadership.
type LeaderClaim struct {
	Shard uint32
	Epoch uint64
}

// LeaderGrant is the response to a LeaderClaim.
type LeaderGrant struct {
	LeaderClaim
	Held bool
	// Standing is the conflicting record if Held is false. Its epoch is at least the claim's, so the store needs a
	// higher epoch to continue leading.
	Standing LeaderRecord
}

// LeaderRecord is a shard's stored leader lease.
type LeaderRecord struct {
	Shard uint32
	// Epoch is 0 if the lease has expired.
	Epoch uint64
	Store string
	Addr  string
}

// SettingKind distinguishes queues, tenants and pause rules.
type SettingKind uint8

const (
	Queue SettingKind = iota + 1
	Tenant
	PauseRule
)

// SettingKinds lists every SettingKind.
var SettingKinds = [...]SettingKind{Queue, Tenant, PauseRule}

func (k SettingKind) String() string {
	switch k {
	case Queue:
		return "queue"
	case Tenant:
		return "tenant"
	case PauseRule:
		return "pause rule"
	default:
		return fmt.Sprintf("SettingKind(%d)", uint8(k))
	}
}

// Setting holds the settings of one queue, the settings of one tenant, or one pause rule. Exactly one field is set.
type Setting struct {
	Queue  *storagev1.QueueSettings
	Tenant *storagev1.TenantSettings
	Rule   *storagev1.PauseRule
}

// Kind returns the kind of the field that is set, or 0 if none is.
func (s Setting) Kind() SettingKind {
	switch {
	case s.Queue != nil:
		return Queue
	case s.Tenant != nil:
		return Tenant
	case s.Rule != nil:
		return PauseRule
	default:
		return 0
	}
}

// Name returns the name of the queue or tenant, or the id of the rule.
func (s Setting) Name() string {
	switch s.Kind() {
	case Queue:
		return s.Queue.GetName()
	case Tenant:
		return s.Tenant.GetName()
	default:
		return s.Rule.GetId()
	}
}

// value returns the field that is set.
func (s Setting) value() settingValue {
	switch s.Kind() {
	case Queue:
		return s.Queue
	case Tenant:
		return s.Tenant
	default:
		return s.Rule
	}
}

// settingValue holds the methods that all kinds of settings share.
type settingValue interface {
	proto.Message
	GetPause() *storagev1.Pause
	GetVersion() uint64
	GetDeleted() bool
	GetCreatedMs() int64
	MarshalVT() ([]byte, error)
	UnmarshalVT([]byte) error
}

// Version returns the setting's version, or 0 if it has none yet.
func (s Setting) Version() uint64 { return s.value().GetVersion() }

// Deleted reports whether the setting is a tombstone.
func (s Setting) Deleted() bool { return s.value().GetDeleted() }

// Health is the state of the control plane.
type Health struct {
	// Quorum is true if a leader is known and has responded.
	Quorum bool
	// Leader is the control plane's own leader, or empty if none is known.
	Leader string
	// LeaseLive is true if this store holds its lease.
	LeaseLive bool
	// DBBytes is the database's size, or 0 if there is no local database.
	DBBytes int64
	// Alarms are the alarms and errors that the control plane reports, such as NOSPACE.
	Alarms []string
}

// Unavailable wraps the error of a request whose outcome is unknown in ErrUnavailable.
func Unavailable(err error) error { return fmt.Errorf("%w: %w", ErrUnavailable, err) }

// ErrContention means that a compare-and-swap has failed CASAttempts times.
var ErrContention = errors.New("too many conflicting concurrent updates")
