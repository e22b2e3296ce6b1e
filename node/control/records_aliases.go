package control

import (
	"context"

	"github.com/carillon-scheduler/carillon/internal/control"
)

// These types are documented in [control].
type (
	AccessChange    = control.AccessChange
	AccessPlane     = control.AccessPlane
	AccessRecords   = control.AccessRecords
	Actual          = control.Actual
	Admission       = control.Admission
	ArchiveTarget   = control.ArchiveTarget
	AutoSplitRecord = control.AutoSplitRecord
	Basis           = control.Basis
	Failover        = control.Failover
	GenError        = control.GenError
	Health          = control.Health
	Holder          = control.Holder
	Holding         = control.Holding
	Joiner          = control.Joiner
	Keeper          = control.Keeper
	KeeperConfig    = control.KeeperConfig
	LeaderClaim     = control.LeaderClaim
	LeaderGrant     = control.LeaderGrant
	LeaderRecord    = control.LeaderRecord
	Locality        = control.Locality
	Map             = control.Map
	Member          = control.Member
	Membership      = control.Membership
	Memory          = control.Memory
	MemoryPlane     = control.MemoryPlane
	Plane           = control.Plane
	Record          = control.Record
	RecordPlane     = control.RecordPlane
	RecordReader    = control.RecordReader
	Regions         = control.Regions
	RegionsWatcher  = control.RegionsWatcher
	Registration    = control.Registration
	Registry        = control.Registry
	RegistryPlane   = control.RegistryPlane
	Replica         = control.Replica
	ReplicaDropper  = control.ReplicaDropper
	RestoredSetting = control.RestoredSetting
	Seed            = control.Seed
	Setting         = control.Setting
	SettingKind     = control.SettingKind
	Shard           = control.Shard
	Snapshot        = control.Snapshot
	SplitPlane      = control.SplitPlane
	SplitRecord     = control.SplitRecord
	Store           = control.Store
	StoreRecord     = control.StoreRecord
	StoreState      = control.StoreState
	StoreView       = control.StoreView
	Switchover      = control.Switchover
	SwitchoverPhase = control.SwitchoverPhase
	TLSFiles        = control.TLSFiles
	Term            = control.Term
	VersionError    = control.VersionError
	View            = control.View
)

// These constants are documented in [control].
const (
	AccessLevel             = control.AccessLevel
	ArchiveRecord           = control.ArchiveRecord
	BackupRecord            = control.BackupRecord
	ConsumerRecords         = control.ConsumerRecords
	FailoverOrigin          = control.FailoverOrigin
	FoundersKey             = control.FoundersKey
	MaxReplicas             = control.MaxReplicas
	MaxSettings             = control.MaxSettings
	MaxShards               = control.MaxShards
	PauseRule               = control.PauseRule
	Queue                   = control.Queue
	RegionsRecord           = control.RegionsRecord
	SealHoldRecord          = control.SealHoldRecord
	Slots                   = control.Slots
	StoreDraining           = control.StoreDraining
	StoreGone               = control.StoreGone
	StoreUp                 = control.StoreUp
	SwitchoverMovingControl = control.SwitchoverMovingControl
	SwitchoverMovingShards  = control.SwitchoverMovingShards
	SwitchoverPreparing     = control.SwitchoverPreparing
	Tenant                  = control.Tenant
	VerificationRecords     = control.VerificationRecords
	Voters                  = control.Voters
)

// These variables are documented in [control].
var (
	ErrAccessChanged     = control.ErrAccessChanged
	ErrBusy              = control.ErrBusy
	ErrDeposed           = control.ErrDeposed
	ErrLapsed            = control.ErrLapsed
	ErrMoved             = control.ErrMoved
	ErrNoMap             = control.ErrNoMap
	ErrNoShard           = control.ErrNoShard
	ErrNoStore           = control.ErrNoStore
	ErrNotAdmitted       = control.ErrNotAdmitted
	ErrNotAwaited        = control.ErrNotAwaited
	ErrNotRegistered     = control.ErrNotRegistered
	ErrOldBinary         = control.ErrOldBinary
	ErrOtherCluster      = control.ErrOtherCluster
	ErrRecordChanged     = control.ErrRecordChanged
	ErrRemoved           = control.ErrRemoved
	ErrRolledBack        = control.ErrRolledBack
	ErrStoreGone         = control.ErrStoreGone
	ErrTooMany           = control.ErrTooMany
	ErrUnavailable       = control.ErrUnavailable
	ErrUpgradeIncomplete = control.ErrUpgradeIncomplete
	SettingKinds         = control.SettingKinds
)

// AwaitShards calls [control.AwaitShards].
func AwaitShards(ctx context.Context, plane RegistryPlane, r Registry) error {
	return control.AwaitShards(ctx, plane, r)
}

// CheckRegion calls [control.CheckRegion].
func CheckRegion(name string) error {
	return control.CheckRegion(name)
}

// CommonLevel calls [control.CommonLevel].
func CommonLevel(stores []StoreRecord) (level uint32) {
	return control.CommonLevel(stores)
}

// GetArchiveTarget calls [control.GetArchiveTarget].
func GetArchiveTarget(ctx context.Context, p RecordReader) (ArchiveTarget, error) {
	return control.GetArchiveTarget(ctx, p)
}

// GetRegions calls [control.GetRegions].
func GetRegions(ctx context.Context, p RecordReader) (Regions, error) {
	return control.GetRegions(ctx, p)
}

// MajorityZone calls [control.MajorityZone].
func MajorityZone(voters []Locality) (Locality, bool) {
	return control.MajorityZone(voters)
}

// MemberName calls [control.MemberName].
func MemberName(node, storeUUID string) string {
	return control.MemberName(node, storeUUID)
}

// NewKeeper calls [control.NewKeeper].
func NewKeeper(cfg KeeperConfig) *Keeper {
	return control.NewKeeper(cfg)
}

// NewMemory calls [control.NewMemory].
func NewMemory() *Memory {
	return control.NewMemory()
}

// NextVoter calls [control.NextVoter].
func NextVoter(stores []StoreRecord, members []Member) (store string) {
	return control.NextVoter(stores, members)
}

// ParseLocality calls [control.ParseLocality].
func ParseLocality(text string) (Locality, error) {
	return control.ParseLocality(text)
}

// PutArchiveTarget calls [control.PutArchiveTarget].
func PutArchiveTarget(ctx context.Context, p RecordPlane, t ArchiveTarget) error {
	return control.PutArchiveTarget(ctx, p, t)
}

// PutRegions calls [control.PutRegions].
func PutRegions(ctx context.Context, p RecordPlane, r Regions) error {
	return control.PutRegions(ctx, p, r)
}

// RaiseSettingsFloor calls [control.RaiseSettingsFloor].
func RaiseSettingsFloor(ctx context.Context, p RecordPlane, floor uint64) error {
	return control.RaiseSettingsFloor(ctx, p, floor)
}

// ReadRegistry calls [control.ReadRegistry].
func ReadRegistry(ctx context.Context, plane RecordPlane) (r Registry, err error) {
	return control.ReadRegistry(ctx, plane)
}

// RegisterShards calls [control.RegisterShards].
func RegisterShards(ctx context.Context, plane RegistryPlane, h Holding) (Registry, error) {
	return control.RegisterShards(ctx, plane, h)
}

// Unlocated calls [control.Unlocated].
func Unlocated(stores []StoreRecord) (nodes []string) {
	return control.Unlocated(stores)
}

// VoterLocalities calls [control.VoterLocalities].
func VoterLocalities(stores []StoreRecord, members []Member) []Locality {
	return control.VoterLocalities(stores, members)
}
