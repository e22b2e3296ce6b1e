package restore

import "encoding/json"

// note is what the restore of a Point records in its data directory, so that a later run can resume it. How far an unfinished shard
// has come is in the store.
type note struct {
	target
	// At is Request.At.
	At       string                   `json:"at"`
	Finished map[uint32]finishedShard `json:"finished"`
}

// target is what two runs must agree on to share their shards.
type target struct {
	Archive    string `json:"archive"`
	History    string `json:"history"`
	TimeMS     int64  `json:"timeMs"`
	MapVersion uint64 `json:"mapVersion"`
	// Part names a plan and one of its nodes, unless all shards are restored.
	Part string `json:"part,omitempty"`
	// Repartitions and Encrypted decide where and how the shards are stored.
	Repartitions bool `json:"repartitions"`
	Encrypted    bool `json:"encrypted"`
}

// finishedShard describes a shard that has been replayed and checked. It may have been amended too, so no more entries apply to it.
type finishedShard struct {
	// History is the one in its meta row before it was amended.
	History    uint64 `json:"history"`
	Violations uint64 `json:"violations"`
}

// decodeNote returns the zero note, which matches no restore, for anything that encode did not produce.
func decodeNote(encoded []byte) (n note) {
	if json.Unmarshal(encoded, &n) != nil || n.Finished == nil {
		return note{}
	}
	return n
}

func (n note) encode() []byte {
	encoded, _ := json.Marshal(n) // it has only strings and numbers
	return append(encoded, '\n')
}
