package archive

import (
	"encoding/json"

	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// EncryptionRecord names the cluster setting whose JSON value is a ClusterEncryption. Both are part of the stored format.
const EncryptionRecord = "encryption"

// ClusterEncryption describes the cluster that was backed up, not the backup's own files.
type ClusterEncryption struct {
	// AtRest is set once any node has had an encrypted data directory.
	AtRest bool `json:"at_rest"`
}

// ShowsEncryptionAtRest reports whether r is a valid EncryptionRecord with AtRest set.
func ShowsEncryptionAtRest(r *carillonv1.ControlRecord) bool {
	var e ClusterEncryption
	return r.Kind == carillonv1.ControlRecordKind_CONTROL_RECORD_KIND_CLUSTER_SETTING && r.Name == EncryptionRecord &&
		json.Unmarshal(r.Value, &e) == nil && e.AtRest
}
