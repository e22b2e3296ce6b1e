package rpc

import (
	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/carillon-scheduler/carillon/internal/access"
)

// BackupSource is implemented by the node.
type BackupSource interface{}

var backupRules = map[protoreflect.Name]rule{
	"GetBackupLayout":      clusterWide(access.Administer, notAudited, "cluster", unnamed),
	"ExportShard":          clusterWide(access.Administer, notAudited, "cluster", unnamed),
	"ExportControlRecords": clusterWide(access.Administer, notAudited, "cluster", unnamed),
	"RecordBackup":         clusterWide(access.Administer, notAudited, "cluster", unnamed),
}

func (s *server) backupMethods(BackupSource) []*method { return nil }
