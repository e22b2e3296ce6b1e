package tzdata

import (
	"archive/zip"
	"bytes"
	"maps"
	"slices"
)

// Zip returns the release as a zip file that Read accepts. The same release always gives the same bytes: the entries are sorted,
// carry the release date, and are not compressed, because the compressor's output may change between versions of Go.
func (r *Release) Zip() ([]byte, error) {
	files := maps.Clone(r.Files)
	files["+VERSION"] = []byte(r.Version + "\n")
	var out bytes.Buffer
	archive := zip.NewWriter(&out)
	for _, name := range slices.Sorted(maps.Keys(files)) {
		w, err := archive.CreateHeader(&zip.FileHeader{Name: name, Method: zip.Store, Modified: r.Date.UTC()})
		if err != nil {
			return nil, err
		}
		if _, err := w.Write(files[name]); err != nil {
			return nil, err
		}
	}
	if err := archive.Close(); err != nil {
		return nil, err
	}
	return out.Bytes(), nil
}
