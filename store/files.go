package store

import (
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/cockroachdb/pebble/v2/vfs"
)

// fileKind is the role of a numbered file in Pebble's directory.
type fileKind int

const (
	otherFile fileKind = iota
	logFile
	tableFile
	manifestFile
	optionsFile
)

// fileNames are the texts before and after a file's number.
var fileNames = [...]struct{ prefix, suffix string }{
	logFile: {"", ".log"}, tableFile: {"", ".sst"}, manifestFile: {"MANIFEST-", ""}, optionsFile: {"OPTIONS-", ""},
}

func fileName(kind fileKind, number uint64) string {
	return fmt.Sprintf("%s%06d%s", fileNames[kind].prefix, number, fileNames[kind].suffix)
}

func parseFileName(name string) (fileKind, uint64) {
	for kind := logFile; kind <= optionsFile; kind++ {
		digits := strings.TrimSuffix(strings.TrimPrefix(name, fileNames[kind].prefix), fileNames[kind].suffix)
		if number, err := strconv.ParseUint(digits, 10, 64); err == nil && name == fileName(kind, number) {
			return kind, number
		}
	}
	return otherFile, 0
}

// listing holds the numbers of a directory's files by kind, in ascending order.
type listing map[fileKind][]uint64

func listFiles(fsys vfs.FS, dir string) (listing, error) {
	names, err := fsys.List(dir)
	if err != nil {
		return nil, err
	}
	files := listing{}
	for _, name := range names {
		if kind, number := parseFileName(name); kind != otherFile {
			files[kind] = append(files[kind], number)
		}
	}
	for _, numbers := range files {
		slices.Sort(numbers)
	}
	return files, nil
}

// newest returns the highest number of a kind, or 0.
func (l listing) newest(kind fileKind) uint64 {
	if len(l[kind]) == 0 {
		return 0
	}
	return l[kind][len(l[kind])-1]
}
