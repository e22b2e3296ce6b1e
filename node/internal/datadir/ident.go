package datadir

import (
	"bytes"
	"crypto/rand"
	"encoding/binary"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"hash/crc32"
	"slices"
	"time"

	"github.com/carillon-scheduler/carillon/node/lineage"
	"github.com/carillon-scheduler/carillon/store"
)

// Ident is the identity of a store. It exists only on the store's disk, so a wiped disk is a new store.
type Ident struct {
	// ClusterID and StoreUUID are 128 random bits in hexadecimal, generated at the first start. A store that joins a cluster
	// replaces ClusterID with that cluster's.
	ClusterID string `json:"cluster_id"`
	StoreUUID string `json:"store_uuid"`
	// Name is the node's name as of the last start.
	Name string `json:"name"`
	// Boots is the number of starts, including this one.
	Boots     uint64 `json:"boots"`
	CreatedMS int64  `json:"created_ms"`
	// Formed is set once the store's shards have been created. If they are missing after that, they have been lost.
	Formed bool `json:"formed,omitempty"`
	// RunID identifies the latest start that pebble/ has recorded. A pebble/ without it is older, or from another directory.
	RunID uint64 `json:"run_id,omitempty"`
	// BootID distinguishes this start from every other. It is not stored.
	BootID string `json:"-"`
}

func newIdent() Ident {
	return Ident{ClusterID: randomID(), StoreUUID: randomID(), CreatedMS: time.Now().UnixMilli()}
}

// started returns the identity after one more start under the given name.
func (i Ident) started(name string) Ident {
	i.Name, i.BootID = name, randomID()
	i.Boots++
	return i
}

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// encode returns the content of the ident file: a line of JSON, then a line with its CRC-32C.
func (i Ident) encode() []byte {
	content, err := json.Marshal(i)
	if err != nil {
		panic(fmt.Sprintf("datadir: encode identity: %v", err)) // strings and numbers only
	}
	return withChecksum(content)
}

func withChecksum(line []byte) []byte {
	return fmt.Appendf(nil, "%s\n%08x\n", line, crc32.Checksum(line, castagnoli))
}

func decodeIdent(content []byte) (Ident, error) {
	line, rest, ok := bytes.Cut(content, []byte("\n"))
	if !ok {
		return Ident{}, errors.New("it is truncated")
	}
	if want := fmt.Sprintf("%08x\n", crc32.Checksum(line, castagnoli)); string(rest) != want {
		return Ident{}, errors.New("its checksum does not match")
	}
	var i Ident
	if err := json.Unmarshal(line, &i); err != nil {
		return Ident{}, fmt.Errorf("decode: %w", err)
	}
	if !isID(i.ClusterID) || !isID(i.StoreUUID) || i.Boots == 0 {
		return Ident{}, errors.New("decode: cluster_id, store_uuid or boots is missing")
	}
	return i, nil
}

// randomID returns 128 random bits in hexadecimal.
func randomID() string {
	var id [16]byte
	_, _ = rand.Read(id[:]) // it never fails, and fills id
	return hex.EncodeToString(id[:])
}

func isID(s string) bool {
	id, err := hex.DecodeString(s)
	return err == nil && len(id) == 16
}

// MatchesHistory reports whether the ident file and the history in the store's database agree on the earlier starts. ident must
// already count the current start.
func MatchesHistory(ident Ident, history lineage.History) bool {
	recorded := func(run lineage.Run) bool { return run.ID == ident.RunID }
	return history.Last().Boot < ident.Boots && (ident.RunID == 0 || slices.ContainsFunc(history, recorded))
}

// RecordRun adds the current start, which the ident file has already counted, to the store's history. It then saves the id of
// that run in the ident file.
func RecordRun(dir *Dir, tracker *lineage.Tracker, engine store.Engine) error {
	var random [8]byte
	_, _ = rand.Read(random[:])                  // it never fails
	id := binary.BigEndian.Uint64(random[:]) | 1 // 0 means that no run is recorded
	if err := tracker.Begin(engine, dir.Ident().Boots, id); err != nil {
		return err
	}
	ident := dir.Ident()
	ident.RunID = id
	if err := dir.replaceIdent(ident); err != nil {
		return fmt.Errorf("record the start in %s: %w", dir, err)
	}
	return nil
}

// RestartHistory makes this directory the authoritative copy of its store, even if it is an old backup or was refused. The new
// history begins after every start that other stores can remember, and the recorded histories of other stores are discarded.
func RestartHistory(dir *Dir, engine store.Engine) error {
	// The count must exceed that of any newer copy of the directory.
	const skippedStarts = 1_000_000
	ident := dir.Ident()
	ident.Boots += skippedStarts
	if err := dir.replaceIdent(ident); err != nil {
		return fmt.Errorf("start a new history: %w", err)
	}
	return RecordRun(dir, lineage.New(), engine)
}
