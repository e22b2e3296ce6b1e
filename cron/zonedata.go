package cron

import (
	"archive/zip"
	"bytes"
	_ "embed"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"
)

// The built-in data is written by cron/tzdata/gen. time.LoadLocation is not used, because it prefers the machine's own
// files, so that two nodes could disagree without knowing it.
var (
	// zoneArchive holds one uncompressed TZif file for each zone.
	//go:embed zoneinfo.zip
	zoneArchive []byte
	// zoneVersion is one line: the version, the release date and the SHA-256 of zoneArchive.
	//go:embed zoneinfo.version
	zoneVersion string
)

// ZoneData is one release of the IANA time zone database. It is immutable and safe for concurrent use.
type ZoneData struct {
	version  string
	released time.Time
	// files are the TZif files by zone name.
	files map[string][]byte
	// zones caches decoded zones by name; files bounds it.
	zones sync.Map
}

// NewZoneData makes time zone data from TZif files (RFC 9636) by zone name, which must not be changed afterwards. It decodes
// every file and fails on the first one that is damaged or has rules that this package cannot evaluate.
func NewZoneData(version string, released time.Time, files map[string][]byte) (*ZoneData, error) {
	d := &ZoneData{version: version, released: released, files: files}
	for _, name := range d.Names() {
		if _, err := decodeZone(name, files[name]); err != nil {
			return nil, err
		}
	}
	return d, nil
}

// BuiltinZoneData returns the time zone data that is compiled into the program.
func BuiltinZoneData() *ZoneData { return builtin() }

var builtin = sync.OnceValue(func() *ZoneData {
	d, err := openBuiltin()
	if err != nil {
		panic(fmt.Sprintf("cron: embedded time zone data: %v", err))
	}
	return d
})

func openBuiltin() (*ZoneData, error) {
	d := &ZoneData{files: map[string][]byte{}}
	var date string
	_, err := fmt.Sscan(zoneVersion, &d.version, &date)
	if err != nil {
		return nil, err
	}
	if d.released, err = time.Parse(time.DateOnly, date); err != nil {
		return nil, err
	}
	archive, err := zip.NewReader(bytes.NewReader(zoneArchive), int64(len(zoneArchive)))
	if err != nil {
		return nil, err
	}
	for _, f := range archive.File {
		offset, err := f.DataOffset()
		if err != nil {
			return nil, err
		}
		if data := zoneArchive[offset:][:f.CompressedSize64]; bytes.HasPrefix(data, []byte(tzifMagic)) {
			d.files[f.Name] = data
		}
	}
	return d, nil
}

// ZoneVersion is the version of the built-in time zone data, like 2026f.
func ZoneVersion() string { return BuiltinZoneData().Version() }

// ZoneNames lists the names that LoadZone takes, aliases included, in order.
func ZoneNames() []string { return BuiltinZoneData().Names() }

// LoadZone returns a zone of the built-in data by its IANA name, like Europe/Berlin, UTC or the old alias Europe/Kiev.
func LoadZone(name string) (*Zone, error) { return BuiltinZoneData().Load(name) }

// Version names the release, like 2026f. Of two versions, the one that sorts later is the newer.
func (d *ZoneData) Version() string { return d.version }

// Released is the day of the release.
func (d *ZoneData) Released() time.Time { return d.released }

// Names lists the names that Load takes, aliases included, in order.
func (d *ZoneData) Names() []string { return slices.Sorted(maps.Keys(d.files)) }

// Load returns a zone by its IANA name.
func (d *ZoneData) Load(name string) (*Zone, error) {
	if z, ok := d.zones.Load(name); ok {
		return z.(*Zone), nil
	}
	file, ok := d.files[name]
	if !ok {
		return nil, d.unknownZone(name)
	}
	zone, err := decodeZone(name, file)
	if err != nil {
		return nil, err
	}
	z, _ := d.zones.LoadOrStore(name, zone)
	return z.(*Zone), nil
}

func (d *ZoneData) unknownZone(name string) error {
	const maxShown = 64
	if len(name) > maxShown {
		name = name[:maxShown]
	}
	for known := range d.files {
		if strings.EqualFold(known, name) {
			return fmt.Errorf("zone %q is unknown; it is written %s", name, known)
		}
	}
	return fmt.Errorf("zone %q is unknown to the IANA database %s; use a name like Europe/Berlin, or UTC", name, d.version)
}
