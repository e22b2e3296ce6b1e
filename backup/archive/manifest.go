package archive

import (
	"bytes"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"slices"

	"github.com/carillon-scheduler/carillon/internal/text/usertext"
)

// Format is the version of the format that this package writes, and the newest that it reads.
const Format = 1

const (
	manifestName = "manifest.json"
	// markerName is the file that reserves a destination for one backup. Readers do not need it.
	markerName       = "started"
	maxManifestBytes = 16 << 20
	// maxManifestValues bounds the memory for decoding, because an empty shard or file takes 30 times the space of its text.
	maxManifestValues = 500_000
)

// Errors that say why a backup cannot be written or read.
var (
	ErrNotEmpty    = errors.New("the destination is not empty")
	ErrNoBackup    = errors.New("there is no backup")
	ErrIncomplete  = errors.New("the backup is incomplete")
	ErrDamaged     = errors.New("the backup is damaged")
	ErrNewerFormat = errors.New("the backup was made by a newer version of Carillon")
	ErrKeyRequired = errors.New("the backup is encrypted")
	ErrWrongKey    = errors.New("the key does not match the backup")
)

// Damage is the error for a file that is not as it was written. It matches ErrDamaged.
type Damage struct {
	// Detail names the file and what is wrong with it.
	Detail string
}

func (d *Damage) Error() string { return ErrDamaged.Error() + ": " + d.Detail }

func (d *Damage) Unwrap() error { return ErrDamaged }

func damaged(format string, args ...any) error { return &Damage{fmt.Sprintf(format, args...)} }

// Encryption says how the files of a backup are encrypted.
type Encryption string

// The kinds of encryption.
const (
	Unencrypted Encryption = "none"
	// ByKey uses a key of 64 hexadecimal digits as an age passphrase.
	ByKey Encryption = "key"
	// ToRecipients uses the public keys of age identities.
	ToRecipients Encryption = "recipients"
)

// Manifest describes a complete backup.
type Manifest struct {
	Description
	Encryption     Encryption `json:"encryption"`
	ControlRecords uint64     `json:"controlRecords"`
	// Files has the file of each shard in the order of Shards, and then that of the control records.
	Files []File `json:"files"`
}

// File describes the stored bytes of one file, which can be checked without a key.
type File struct {
	Name   string `json:"name"`
	Size   int64  `json:"size"`
	SHA256 string `json:"sha256"`
}

// Size returns the total size of the files.
func (m Manifest) Size() (total int64) {
	for _, f := range m.Files {
		total += f.Size
	}
	return total
}

func (e Encryption) shardFile(id uint32) string { return e.fileName(fmt.Sprintf("shard-%05d", id)) }

func (e Encryption) controlFile() string { return e.fileName("control") }

func (e Encryption) fileName(base string) string {
	if e == Unencrypted {
		return base + ".zst"
	}
	return base + ".zst.age"
}

// envelope is the JSON document in the manifest file. SHA256 covers Backup without its insignificant whitespace.
type envelope struct {
	Format int             `json:"format"`
	SHA256 string          `json:"sha256"`
	Backup json.RawMessage `json:"backup"`
}

func (m Manifest) encode() ([]byte, error) {
	body, err := json.Marshal(m)
	if err != nil {
		return nil, err
	}
	content, err := json.Marshal(envelope{Format: Format, SHA256: checksum(body), Backup: body})
	return append(content, '\n'), err
}

func checksum(content []byte) string {
	sum := sha256.Sum256(content)
	return hex.EncodeToString(sum[:])
}

// checkEnvelope returns a JSON file as UTF-8, unless its format is above newest or decoding it would take too much memory.
func checkEnvelope(name string, content []byte, newest int) ([]byte, error) {
	// An editor may have added a byte order mark or saved the file as UTF-16.
	content, err := io.ReadAll(usertext.NewReader(bytes.NewReader(content)))
	if err != nil {
		return nil, damaged("%s: %v", name, err)
	}
	// A newer format may change everything but this field.
	var version struct{ Format int }
	if err := json.Unmarshal(content, &version); err != nil {
		return nil, damaged("%s is not a valid manifest: %v", name, err)
	}
	if version.Format > newest {
		return nil, fmt.Errorf("%w: it has format %d, and this program reads up to format %d; use a newer carillon",
			ErrNewerFormat, version.Format, newest)
	}
	if bytes.Count(content, []byte(",")) >= maxManifestValues {
		return nil, damaged("%s has more than %d values", name, maxManifestValues)
	}
	return content, nil
}

func decodeManifest(content []byte) (m Manifest, err error) {
	if content, err = checkEnvelope(manifestName, content, Format); err != nil {
		return m, err
	}
	var e envelope
	var body bytes.Buffer
	if json.Unmarshal(content, &e) != nil || e.Format < 1 || json.Compact(&body, e.Backup) != nil {
		return m, damaged("%s is not the manifest of a Carillon backup", manifestName)
	}
	if checksum(body.Bytes()) != e.SHA256 {
		return m, damaged("%s does not match its own checksum; it was edited or altered", manifestName)
	}
	if err = json.Unmarshal(body.Bytes(), &m); err == nil {
		err = m.validate()
	}
	if err != nil {
		return Manifest{}, damaged("%s: %v", manifestName, err)
	}
	return m, nil
}

// validate checks that the parts of the manifest agree. File names are fixed by the format, so that a manifest cannot point outside
// its backup.
func (m Manifest) validate() error {
	if !slices.Contains([]Encryption{Unencrypted, ByKey, ToRecipients}, m.Encryption) {
		return fmt.Errorf("encryption %q is unknown", m.Encryption)
	}
	if m.ID == "" || len(m.Shards) == 0 || len(m.Slots) == 0 {
		return errors.New("the id, shards or slots are missing")
	}
	var names []string
	shards := map[uint32]bool{}
	for i, shard := range m.Shards {
		if i > 0 && shard.ID <= m.Shards[i-1].ID {
			return fmt.Errorf("shard %d is repeated or out of order", shard.ID)
		}
		names, shards[shard.ID] = append(names, m.Encryption.shardFile(shard.ID)), true
	}
	if !slices.EqualFunc(m.Files, append(names, m.Encryption.controlFile()), func(f File, name string) bool { return f.Name == name }) {
		return errors.New("the files are not those of its shards and control records")
	}
	for slot, shard := range m.Slots {
		if !shards[shard] {
			return fmt.Errorf("slot %d belongs to shard %d, which is missing", slot, shard)
		}
	}
	return nil
}
