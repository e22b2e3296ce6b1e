package archive

import (
	"context"
	"errors"
	"fmt"
	"io"
	"path"
	"strconv"
	"strings"
)

const (
	basesFolder  = "bases"
	baseManifest = ".json"
)

// Base describes a snapshot of all replicated rows of a shard, including its events.
type Base struct {
	// Name identifies the base within its history. WriteBase sets it, and also Rows, Encryption, Key and File.
	Name  string `json:"name"`
	Shard uint32 `json:"shard"`
	// ShardHistory is the history in the shard's meta row.
	ShardHistory uint64 `json:"shardHistory,string"`
	// Index, Term and Chain describe the last applied entry.
	Index uint64 `json:"index"`
	Term  uint64 `json:"term"`
	Chain uint64 `json:"chain,string"`
	// Checksum is that of the last applied entry, or 0 if the log no longer had it.
	Checksum uint32 `json:"checksum,omitempty"`
	// CoveredMS is a time before which nothing was acknowledged that the base lacks. ClockMS is the latest time stamp that it has
	// applied, so it cannot restore an earlier time.
	CoveredMS int64  `json:"coveredMs"`
	ClockMS   int64  `json:"clockMs"`
	Level     uint32 `json:"level"`
	Jobs      uint64 `json:"jobs"`

	Rows       uint64     `json:"rows"`
	Encryption Encryption `json:"encryption"`
	Key        KeyID      `json:"key,omitempty"`
	File       File       `json:"file"`
}

type baseDocument struct {
	origin
	Base
}

func manifestOf(base string) string { return path.Join(basesFolder, base+baseManifest) }

// WriteBase stores the rows that scan passes to add in key order, and then their manifest. The shard must not be sealed.
func (h *History) WriteBase(ctx context.Context, base Base, scan func(add func(key, value []byte) error) error) (Base, error) {
	if err := h.CheckPresent(ctx); err != nil {
		return Base{}, err
	}
	base.Name = fmt.Sprintf("%s-shard-%d", timedName(base.CoveredMS), base.Shard)
	base.Rows, base.Encryption, base.Key = 0, h.archive.keys.kind(), h.archive.keys.ID()
	var row []byte
	var err error
	base.File, err = newEncoder(h.archive.keys).put(ctx, h.archive.location, h.baseFile(base), h.baseHeader(base), func(to io.Writer) error {
		return scan(func(key, value []byte) error {
			base.Rows++
			row = appendField(appendField(row[:0], key), value)
			_, err := to.Write(row)
			return errors.Join(err, ctx.Err())
		})
	})
	if err != nil {
		return Base{}, fmt.Errorf("write %s: %w", h.baseFile(base), err)
	}
	if err := h.writeDocument(ctx, manifestOf(base.Name), baseDocument{h.originOf(manifestOf(base.Name)), base}); err != nil {
		return Base{}, err
	}
	return base, h.CheckPresent(ctx)
}

// ReadBase calls fn for each row in key order, with slices that are valid until it returns. The checksum is compared only at the
// end, so the caller must discard what it has read if there is an error.
func (h *History) ReadBase(ctx context.Context, base Base, fn func(key, value []byte) error) error {
	return content{base.Encryption, h.baseHeader(base), base.Rows}.readFile(ctx, h.archive.location, base.File, h.archive.keys, rowReader(fn))
}

func (h *History) baseFile(base Base) string {
	return h.path(basesFolder, base.Encryption.fileName(base.Name))
}

func (h *History) baseHeader(base Base) string { return h.header(manifestOf(base.Name), "rows") }

func (h *History) readManifest(ctx context.Context, name string) (Base, error) {
	var document baseDocument
	err := h.readDocument(ctx, manifestOf(name), &document)
	if err == nil && (document.Name != name || document.File.Name != h.baseFile(document.Base)) {
		err = damaged("%s describes another file", h.path(manifestOf(name)))
	}
	return document.Base, err
}

// shardOfBase returns the shard in the name of a base, or 0.
func shardOfBase(name string) uint32 {
	id, _ := strconv.ParseUint(name[strings.LastIndexByte(name, '-')+1:], 10, 32)
	return uint32(id)
}

// baseNameOf returns the name of the base that a file in basesFolder belongs to.
func baseNameOf(file string) (name string, ok bool) {
	for _, suffix := range []string{baseManifest, Unencrypted.fileName(""), ToRecipients.fileName("")} {
		if name, ok = strings.CutSuffix(file, suffix); ok {
			_, ok = timeOf(name)
			return name, ok
		}
	}
	return "", false
}
