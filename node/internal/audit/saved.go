package audit

import (
	"crypto/rand"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"os"
	"os/user"
	"path/filepath"
	"strconv"
	"strings"
	"time"

	"github.com/carillon-scheduler/carillon/internal/api/access"
	"github.com/carillon-scheduler/carillon/internal/base/atomicfile"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// Records that are not replicated yet are saved in the data directory, in files whose names start with savedPrefix. A file holds a
// PutAudit message followed by its CRC-32.
const (
	savedPrefix = "AUDIT-"
	// maxSavedBytes is more than a full queue needs.
	maxSavedBytes = 64 << 20
)

// OfflineCaller returns the actor of an offline operation. Nobody authenticates to one, so it is the operating system's user.
func OfflineCaller() access.Caller {
	name := strconv.Itoa(os.Getuid())
	if current, err := user.Current(); err == nil {
		name = current.Username
	}
	return access.Caller{Identity: "os:" + name}
}

// LeaveRecord durably saves the record of a successful offline operation in the data directory of a stopped node. The node's next
// start adds it to the audit log, exactly once and with the time of this call.
func LeaveRecord(dataDir string, a access.Action) error {
	rec := withOutcome(newRecord(newIDSource().next(), time.Now().UnixMilli(), "", a), access.OutcomeOK)
	if err := save(dataDir, []*storagev1.AuditRecord{rec}); err != nil {
		return fmt.Errorf("save an audit record in %s: %w", dataDir, err)
	}
	return nil
}

// save writes records to a new file, atomically and durably.
func save(dir string, records []*storagev1.AuditRecord) error {
	content, err := (&storagev1.PutAudit{Records: records}).MarshalVT()
	if err != nil {
		return err
	}
	path := filepath.Join(dir, savedPrefix+rand.Text())
	return atomicfile.Write(path, binary.BigEndian.AppendUint32(content, crc32.ChecksumIEEE(content)), 0o600)
}

// savedFiles returns the paths of the completed files in dir.
func savedFiles(dir string) (paths []string, err error) {
	entries, err := os.ReadDir(dir)
	for _, e := range entries {
		if name := e.Name(); e.Type().IsRegular() && strings.HasPrefix(name, savedPrefix) && !strings.HasSuffix(name, atomicfile.Suffix) {
			paths = append(paths, filepath.Join(dir, name))
		}
	}
	return paths, err
}

// load reads a file's records. Those of offline operations get the name of the node.
func load(path, node string) ([]*storagev1.AuditRecord, error) {
	file, err := os.Open(path)
	if err != nil {
		return nil, err
	}
	content, err := io.ReadAll(io.LimitReader(file, maxSavedBytes))
	if err := errors.Join(err, file.Close()); err != nil {
		return nil, err
	}
	saved, end := &storagev1.PutAudit{}, len(content)-crc32.Size
	if end < 0 || binary.BigEndian.Uint32(content[end:]) != crc32.ChecksumIEEE(content[:end]) || saved.UnmarshalVT(content[:end]) != nil {
		return nil, errors.New("the file is damaged")
	}
	for _, rec := range saved.Records {
		if rec.Node == "" {
			rec.Node = truncate(node, maxShortBytes)
		}
	}
	return saved.Records, nil
}
