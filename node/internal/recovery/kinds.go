package recovery

import (
	"context"

	"github.com/carillon-scheduler/carillon/control"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// kind says what the recoveries do with one kind of control record.
type kind struct {
	// keys are its keys in etcd, or their prefixes.
	keys []string
	// wire is its kind in a backup, an archive and a standby's copy. Cluster settings share one, and are told apart by name.
	wire carillonv1.ControlRecordKind
	name string
	// read returns the values to back up by name, decode checks one and adds it to Records, and write stores them in a new control plane.
	read   func(context.Context, Reader) (map[string][]byte, error)
	decode func(c *Records, name string, value []byte) error
	write  func(*restoration, context.Context) error
	// leftOut is the reason why a kind has no wire, read and decode.
	leftOut string
}

const clusterSetting = carillonv1.ControlRecordKind_CONTROL_RECORD_KIND_CLUSTER_SETTING

// kinds lists everything that the control plane stores. Backups, archives and the standbys' copies are read by it, and restores and
// failovers write by it. A rescue keeps the control plane itself, and with it every kind. A test finds keys that are missing here.
var kinds = []kind{
	settingKind("/settings/queue/", carillonv1.ControlRecordKind_CONTROL_RECORD_KIND_QUEUE, control.Queue),
	settingKind("/settings/tenant/", carillonv1.ControlRecordKind_CONTROL_RECORD_KIND_TENANT, control.Tenant),
	settingKind("/settings/pause/", carillonv1.ControlRecordKind_CONTROL_RECORD_KIND_PAUSE_RULE, control.PauseRule),
	{
		keys: []string{"/records/consumers/"}, wire: carillonv1.ControlRecordKind_CONTROL_RECORD_KIND_EVENT_CONSUMER,
		read: readConsumers, decode: (*Records).addConsumer, write: (*restoration).writeConsumers,
	},
	{
		keys: []string{"/split/auto"}, wire: carillonv1.ControlRecordKind_CONTROL_RECORD_KIND_AUTO_SPLIT,
		read: readAutoSplit, decode: (*Records).addAutoSplit, write: (*restoration).writeAutoSplit,
	},
	{
		keys: []string{"/access/mode", "/access/token/", "/access/binding/"}, wire: carillonv1.ControlRecordKind_CONTROL_RECORD_KIND_ACCESS,
		read: readAccess, decode: (*Records).addAccess, write: (*restoration).writeAccess,
	},
	{
		keys: []string{"/records/regions", "/records/restored-regions"}, wire: clusterSetting, name: control.RegionsRecord,
		read: readClusterSetting(control.RegionsRecord, restoredRegionsRecord), decode: (*Records).addRegions, write: (*restoration).writeRegions,
	},
	{
		keys: []string{"/records/archiving"}, wire: clusterSetting, name: archivingRecord,
		read: readClusterSetting(archivingRecord), decode: (*Records).addArchiving, write: (*restoration).writeArchiving,
	},
	{
		keys: []string{"/records/encryption"}, wire: clusterSetting, name: encryptionRecord,
		read: readClusterSetting(encryptionRecord), decode: (*Records).addEncryption, write: (*restoration).writeEncryption,
	},

	{
		keys: []string{"/records/archive"}, write: (*restoration).writeArchiveTarget,
		leftOut: "a recovery begins a new history, in the archive that it has read or that the standby's copy names",
	},
	{keys: []string{"/split"}, write: (*restoration).finishLastSplit, leftOut: "a running split is completed or given up"},
	{keys: []string{"/cluster", "/map"}, leftOut: "they travel with the shards, and a restore creates a new cluster"},
	{keys: []string{"/records/settings-floor"}, leftOut: "the shards have it, and their leaders write it back"},
	{keys: []string{"/s/", "/a/", "/records/registry"}, leftOut: "the recovered shards are placed again"},
	{keys: []string{"/n/", "/alloc/node"}, leftOut: "nodes register again, and a failover records the abandoned ones as gone"},
	{keys: []string{"/live/", "/l/", "/ctl", "/records/seal-hold"}, leftOut: "leases end with their holders"},
	{keys: []string{"/access/signing-key"}, leftOut: "the recovered cluster must reject the old one's lease tokens"},
	{keys: []string{"/access/founders"}, leftOut: "the authentication mode has been chosen"},
	{keys: []string{"/access-revision"}, leftOut: "revisions belong to one control plane"},
	{keys: []string{"/records/backup", "/records/verifications/"}, leftOut: "the recovered data needs its own backup and verification"},
}
