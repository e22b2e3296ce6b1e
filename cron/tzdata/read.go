// Package tzdata reads a release of the IANA time zone database from a zoneinfo directory or zip file, and decides whether a
// node may use it.
//
// Package node calls Load once at start for the --tzdata flag; the generator in gen calls Read and Release.Zip to write the data
// that package cron embeds. The package has no state and starts no goroutines.
//
// The package is not stable: any release may change it.
package tzdata

import (
	"archive/zip"
	"bytes"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"
)

// Limits on what Read accepts. A full zoneinfo directory has about 650 entries and 1 MiB, and its largest file 120 KiB.
const (
	maxEntries    = 5000
	maxFileBytes  = 1 << 20
	maxTotalBytes = 16 << 20
)

// versionFiles name the release: zic's input as most systems install it, macOS's file, and that of IANA's own archive.
var versionFiles = []string{"tzdata.zi", "+VERSION", "version"}

// ignored are entries of a zoneinfo directory that are no zones of the database: copies of all zones with and without leap
// seconds, and the machine's own settings.
var ignored = []string{"posix", "right", "localtime", "posixrules"}

var (
	// versionPattern is an IANA version, optionally with the suffix of a patched release: 2026f, 2026f-1.
	versionPattern = regexp.MustCompile(`^\d{4}[a-z]{1,2}(-[A-Za-z0-9.-]{1,24})?$`)
	// namePattern is the name of a zone. It leaves out tables, backup copies and hidden files.
	namePattern = regexp.MustCompile(`^[A-Za-z][\w+-]*(/[\w+-]+)*$`)
)

// Release is the content of a zoneinfo directory.
type Release struct {
	Version string
	// Date is the latest day on which it can have been released.
	Date time.Time
	// Files are the TZif files by zone name, aliases included.
	Files map[string][]byte
}

// Read reads a zoneinfo directory, or a zip file of one. It does not decode the zones.
func Read(name string) (*Release, error) {
	info, err := os.Stat(name)
	switch {
	case err != nil:
		return nil, err
	case info.IsDir():
		return readFS(os.DirFS(name))
	}
	data, err := readFile(os.DirFS(filepath.Dir(name)), filepath.Base(name), maxTotalBytes)
	if err != nil {
		return nil, err
	}
	archive, err := zip.NewReader(bytes.NewReader(data), int64(len(data)))
	if err != nil {
		return nil, errors.New("it is neither a directory nor a complete zip file")
	}
	if len(archive.File) > maxEntries {
		return nil, errTooManyEntries
	}
	return readFS(zoneinfoIn(archive))
}

// zoneinfoIn returns the directory of an archive that holds the version file: zip -r puts the directory's path before each name.
func zoneinfoIn(archive *zip.Reader) fs.FS {
	for _, f := range archive.File {
		if dir, base := path.Split(f.Name); slices.Contains(versionFiles, base) {
			if sub, err := fs.Sub(archive, path.Clean(dir)); err == nil {
				return sub
			}
		}
	}
	return archive
}

var errTooManyEntries = fmt.Errorf("it has more than %d files and directories", maxEntries)

func readFS(fsys fs.FS) (*Release, error) {
	r := &Release{}
	versionFile, err := r.readVersion(fsys)
	if err != nil {
		return nil, err
	}
	if r.Files, err = readZones(fsys); err != nil {
		return nil, err
	}
	r.addAliases(versionFile)
	if len(r.Files) == 0 {
		return nil, errors.New("it has no compiled zone files")
	}
	return r, nil
}

// readVersion sets the version and the date, and returns the content of the file that has them.
func (r *Release) readVersion(fsys fs.FS) (string, error) {
	for _, name := range versionFiles {
		info, err := fs.Stat(fsys, name)
		if errors.Is(err, fs.ErrNotExist) {
			continue
		} else if err != nil {
			return "", err
		}
		data, err := readFile(fsys, name, maxFileBytes)
		if err != nil {
			return "", err
		}
		text := strings.TrimLeft(string(data), "\ufeff \t\r\n")
		line, _, _ := strings.Cut(text, "\n")
		r.Version = strings.TrimSpace(strings.TrimPrefix(line, "# version"))
		if !versionPattern.MatchString(r.Version) {
			return "", fmt.Errorf("%s begins with %.40q, which is not a version like 2026f", name, line)
		}
		r.Date = releaseDate(r.Version, info.ModTime())
		return text, nil
	}
	return "", errors.New("it has no file tzdata.zi, +VERSION or version that names the release")
}

// releaseDate estimates the day of a release, which the data does not record. The file was written after the release, and the
// release was made in the year that its version names.
func releaseDate(version string, modified time.Time) time.Time {
	year := yearOf(version)
	if modified = modified.UTC(); modified.Year() == year {
		return modified.Truncate(24 * time.Hour)
	}
	return time.Date(year, time.December, 31, 0, 0, 0, 0, time.UTC)
}

// yearOf is the year of a version that matches versionPattern.
func yearOf(version string) int {
	year, _ := strconv.Atoi(version[:4])
	return year
}

// readZones reads all TZif files. It follows links to files, which is how aliases are installed, but not links to directories.
func readZones(fsys fs.FS) (map[string][]byte, error) {
	files := map[string][]byte{}
	entries, total := 0, 0
	err := fs.WalkDir(fsys, ".", func(name string, entry fs.DirEntry, err error) error {
		if err != nil || name == "." {
			return err
		}
		if entries++; entries > maxEntries {
			return errTooManyEntries
		}
		if slices.Contains(ignored, name) || !namePattern.MatchString(name) {
			if entry.IsDir() {
				return fs.SkipDir
			}
			return nil
		}
		if info, err := fs.Stat(fsys, name); err != nil || !info.Mode().IsRegular() {
			return nil // If a zone is missing as a result, Load reports it.
		}
		data, err := readFile(fsys, name, maxFileBytes)
		if err != nil {
			return err
		}
		if total += len(data); total > maxTotalBytes {
			return fmt.Errorf("its files have more than %d MiB", maxTotalBytes>>20)
		}
		if bytes.HasPrefix(data, []byte("TZif")) {
			files[name] = data
		}
		return nil
	})
	return files, err
}

// readFile reads a regular file of at most limit bytes. It opens nothing else, because opening a pipe can block.
func readFile(fsys fs.FS, name string, limit int64) ([]byte, error) {
	info, err := fs.Stat(fsys, name)
	if err != nil {
		return nil, err
	}
	if !info.Mode().IsRegular() {
		return nil, fmt.Errorf("%s is not a regular file", name)
	}
	f, err := fsys.Open(name)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	data, err := io.ReadAll(io.LimitReader(f, limit+1))
	switch {
	case err != nil:
		return nil, fmt.Errorf("read %s: %w", name, err)
	case int64(len(data)) > limit:
		return nil, fmt.Errorf("%s has more than %d MiB", name, limit>>20)
	}
	return data, nil
}

// addAliases adds the aliases that tzdata.zi lists and that have no file. Some systems package old names separately, and a zip
// file may hold links instead of copies.
func (r *Release) addAliases(zi string) {
	for line := range strings.Lines(zi) {
		link := strings.Fields(line)
		if len(link) != 3 || link[0] != "L" || len(r.Files) >= maxEntries {
			continue
		}
		if target, alias := link[1], link[2]; r.Files[alias] == nil && r.Files[target] != nil && namePattern.MatchString(alias) {
			r.Files[alias] = r.Files[target]
		}
	}
}
