// Gen replaces the time zone data that package cron embeds with a release of the IANA database. From the repository's root:
//
//	apt-get download tzdata && dpkg-deb -x tzdata_*.deb /tmp/tzdata
//	go run ./cron/tzdata/gen -released 2026-10-27 /tmp/tzdata/usr/share/zoneinfo
//
// The release date is in the release's NEWS file (Debian: usr/share/doc/tzdata/changelog.gz). The output depends only on the zone
// files, their version and that date. Gen refuses a release that is older than the current data or lacks one of its zones, and it
// prints the zones whose rules change, for the upgrade notes.
package main

import (
	"crypto/sha256"
	"errors"
	"flag"
	"fmt"
	"log"
	"os"
	"path/filepath"
	"time"

	"github.com/carillon-scheduler/carillon/cron"
	"github.com/carillon-scheduler/carillon/cron/tzdata"
)

func main() {
	log.SetFlags(0)
	released := flag.String("released", "", "the `day` of the release, like 2026-10-27")
	out := flag.String("out", "cron", "the `directory` to write zoneinfo.zip and zoneinfo.version to")
	flag.Parse()
	date, err := time.Parse(time.DateOnly, *released)
	if err != nil || flag.NArg() != 1 {
		log.Fatal("usage: gen -released YYYY-MM-DD [-out DIRECTORY] ZONEINFO")
	}
	if err := generate(flag.Arg(0), date, *out); err != nil {
		log.Fatalf("gen: %s: %v", flag.Arg(0), err)
	}
}

func generate(source string, released time.Time, out string) error {
	release, err := tzdata.Read(source)
	if err != nil {
		return err
	}
	release.Date = released
	current := cron.BuiltinZoneData()
	data, err := release.Replace(current, released)
	if err != nil {
		return err
	}
	archive, err := release.Zip()
	if err != nil {
		return err
	}
	for _, name := range current.Names() {
		before, errBefore := current.Load(name)
		after, errAfter := data.Load(name)
		if err := errors.Join(errBefore, errAfter); err != nil {
			return err
		}
		if !before.SameOffsets(after, released) {
			fmt.Println(name)
		}
	}
	version := fmt.Appendf(nil, "%s %s %x\n", release.Version, released.Format(time.DateOnly), sha256.Sum256(archive))
	return errors.Join(
		os.WriteFile(filepath.Join(out, "zoneinfo.zip"), archive, 0o644),
		os.WriteFile(filepath.Join(out, "zoneinfo.version"), version, 0o644),
	)
}
