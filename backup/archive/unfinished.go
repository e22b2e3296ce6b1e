package archive

import (
	"bytes"
	"context"
	"encoding/json"
	"path"
	"slices"

	"github.com/carillon-scheduler/carillon/backup/objstore"
)

// documentStart begins every document of format 1.
const documentStart = `{"format":1,"sha256":"`

// isUnfinished reports whether a folder holds only what an interrupted write of its marker can leave. Nothing else is written before
// the marker is durable, so any other entry proves that a missing or incomplete marker is damage.
func isUnfinished(ctx context.Context, l objstore.Location, folder, marker string) (bool, error) {
	objects, err := l.List(ctx, folder)
	if err != nil {
		return false, err
	}
	objects = slices.DeleteFunc(objects, func(o objstore.Object) bool { return objstore.IsIgnored(o.Name) })
	if len(objects) != 1 || objects[0].Name != marker {
		return len(objects) == 0, nil
	}
	content, err := objstore.ReadFile(ctx, l, path.Join(folder, marker), maxDocumentBytes)
	if err != nil {
		return false, err
	}
	content = bytes.TrimRight(content, "\x00") // after a power failure, a file may have its size but not its data
	n := min(len(content), len(documentStart))
	return string(content[:n]) == documentStart[:n] && !json.Valid(content), nil
}

// isLeftover reports whether a history without a usable marker was interrupted while it was being created or deleted.
func (h *History) isLeftover(ctx context.Context) (bool, error) {
	var z horizon
	if h.readDocument(ctx, horizonName, &z) == nil {
		return z.FromMS == neverMS, nil
	}
	return isUnfinished(ctx, h.archive.location, h.ID, historyMarker)
}
