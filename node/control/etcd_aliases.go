package control

import (
	"context"

	"github.com/carillon-scheduler/carillon/internal/control/etcdplane"
)

// These types are documented in [etcdplane].
type (
	DialFunc     = etcdplane.DialFunc
	Etcd         = etcdplane.Etcd
	EtcdConfig   = etcdplane.EtcdConfig
	Remains      = etcdplane.Remains
	Remote       = etcdplane.Remote
	RemoteConfig = etcdplane.RemoteConfig
	Rescue       = etcdplane.Rescue
	Server       = etcdplane.Server
	ServerConfig = etcdplane.ServerConfig
	Survivor     = etcdplane.Survivor
)

// These constants are documented in [etcdplane].
const (
	DefaultLeaseTTL   = etcdplane.DefaultLeaseTTL
	DefaultQuotaBytes = etcdplane.DefaultQuotaBytes
)

// These variables are documented in [etcdplane].
var (
	ErrMemberBehind = etcdplane.ErrMemberBehind
)

// CheckMember calls [etcdplane.CheckMember].
func CheckMember(dir string) error {
	return etcdplane.CheckMember(dir)
}

// CheckOwner calls [etcdplane.CheckOwner].
func CheckOwner(dir string, store Store) error {
	return etcdplane.CheckOwner(dir, store)
}

// HoldsMember calls [etcdplane.HoldsMember].
func HoldsMember(dir string) (bool, error) {
	return etcdplane.HoldsMember(dir)
}

// NewEtcd calls [etcdplane.NewEtcd].
func NewEtcd(cfg EtcdConfig) (*Etcd, error) {
	return etcdplane.NewEtcd(cfg)
}

// OpenRemote calls [etcdplane.OpenRemote].
func OpenRemote(cfg RemoteConfig) (*Remote, error) {
	return etcdplane.OpenRemote(cfg)
}

// OpenServer calls [etcdplane.OpenServer].
func OpenServer(ctx context.Context, cfg ServerConfig) (*Server, error) {
	return etcdplane.OpenServer(ctx, cfg)
}

// ReadRemains calls [etcdplane.ReadRemains].
func ReadRemains(ctx context.Context, cfg ServerConfig) (Remains, error) {
	return etcdplane.ReadRemains(ctx, cfg)
}

// RescueMember calls [etcdplane.RescueMember].
func RescueMember(ctx context.Context, cfg ServerConfig, r Rescue) ([]Shard, error) {
	return etcdplane.RescueMember(ctx, cfg, r)
}

// SetAside calls [etcdplane.SetAside].
func SetAside(dir string) error {
	return etcdplane.SetAside(dir)
}

// StartServer calls [etcdplane.StartServer].
func StartServer(ctx context.Context, cfg ServerConfig) (*Server, error) {
	return etcdplane.StartServer(ctx, cfg)
}

// StoredMembers calls [etcdplane.StoredMembers].
func StoredMembers(dir string) (members []Member, err error) {
	return etcdplane.StoredMembers(dir)
}
