package archive

import (
	"bytes"
	"context"
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"path"
	"regexp"
	"strings"
	"syscall"
	"time"

	"github.com/carillon-scheduler/carillon/backup/objstore"
)

// ContinuousFormat is the version of the continuous format that this package writes, and the newest that it reads.
const ContinuousFormat = 1

const (
	continuousMarker = "archive.json"
	historyMarker    = "history.json"
	maxDocumentBytes = 16 << 20

	// timeLayout begins the names of bases, segments and histories, so that they sort by time.
	timeLayout = "20060102T150405.000Z"
)

// ErrNoArchive is the error for a location without a continuous archive.
var ErrNoArchive = errors.New("there is no continuous archive")

// errUnfinishedMarker follows a crash of an earlier release, or one on a file system without hard links.
var errUnfinishedMarker = fmt.Errorf("%w: the creation of %s was interrupted", ErrNoArchive, continuousMarker)

var historyID = regexp.MustCompile(`^\d{8}T\d{6}Z-[a-z2-7]{4}$`)

// Continuous is an archive that the nodes of a cluster add to while they run.
type Continuous struct {
	location objstore.Location
	keys     Keys
	id       string
}

type continuousDocument struct {
	ID string `json:"id"`
}

// OpenContinuous opens an existing archive. The keys are needed to write to it, and to read rows, entries and records.
func OpenContinuous(ctx context.Context, location objstore.Location, keys Keys) (*Continuous, error) {
	var marker continuousDocument
	err := readDocument(ctx, location, continuousMarker, &marker)
	if errors.Is(err, fs.ErrNotExist) || errors.Is(err, syscall.ENOTDIR) {
		err = fmt.Errorf("%w: %s is missing", ErrNoArchive, continuousMarker)
	} else if errors.Is(err, ErrDamaged) {
		if ok, _ := isUnfinished(ctx, location, "", continuousMarker); ok { // in doubt, it is damage
			err = errUnfinishedMarker
		}
	}
	if err != nil {
		return nil, fmt.Errorf("%s: %w", location, err)
	}
	return &Continuous{location, keys, marker.ID}, nil
}

// HistoryAt returns the id of the history whose own folder a location is, or "" if it is no such folder.
func HistoryAt(ctx context.Context, location objstore.Location) string {
	var document historyDocument
	if readDocument(ctx, location, historyMarker, &document) != nil {
		return ""
	}
	return document.ID
}

// InitContinuous opens an archive, and first creates it if the location is empty.
func InitContinuous(ctx context.Context, location objstore.Location, keys Keys) (*Continuous, error) {
	marker := encodeDocument(continuousDocument{strings.ToLower(rand.Text())})
	empty, err := location.IsEmpty(ctx)
	if empty {
		err = location.Create(ctx, continuousMarker, marker)
	}
	if err != nil && !errors.Is(err, fs.ErrExist) {
		return nil, fmt.Errorf("%s: %w", location, err)
	}
	archive, err := OpenContinuous(ctx, location, keys)
	if errors.Is(err, errUnfinishedMarker) {
		if err := objstore.WriteFile(ctx, location, continuousMarker, marker); err != nil {
			return nil, fmt.Errorf("%s: %w", location, err)
		}
		return OpenContinuous(ctx, location, keys)
	}
	if errors.Is(err, ErrNoArchive) {
		return nil, fmt.Errorf("%s: %w, and it is not a continuous archive; choose a new directory or prefix", location, ErrNotEmpty)
	}
	return archive, err
}

// ID is unique for each archive.
func (c *Continuous) ID() string { return c.id }

func (c *Continuous) String() string { return c.location.String() }

// HistoryInfo describes one life of a cluster. A restore or rescue ends it, because log indexes are then used a second time.
type HistoryInfo struct {
	// ID is the name of the history's folder. Later histories have greater ids.
	ID            string `json:"id"`
	ClusterID     string `json:"clusterId"`
	ServerVersion string `json:"serverVersion"`
	StartMS       int64  `json:"startMs"`
}

type historyDocument struct {
	origin
	HistoryInfo
}

// History reads and writes the files of one history.
type History struct {
	HistoryInfo
	archive *Continuous
}

// BeginHistory adds a history to the archive, and chooses its ID.
func (c *Continuous) BeginHistory(ctx context.Context, info HistoryInfo) (*History, error) {
	info.ID = time.UnixMilli(info.StartMS).UTC().Format("20060102T150405Z") + "-" + randomSuffix()
	h := &History{info, c}
	if err := h.writeDocument(ctx, historyMarker, historyDocument{h.originOf(historyMarker), info}); err != nil {
		_ = c.location.Remove(ctx, h.path(historyMarker)) // this removes the folder, which readers ignore if it stays
		return nil, err
	}
	return h, nil
}

// History opens a history. The error matches fs.ErrNotExist if there is none with that id.
func (c *Continuous) History(ctx context.Context, id string) (*History, error) {
	h := &History{HistoryInfo{ID: id}, c}
	var document historyDocument
	err := fs.ErrNotExist
	if historyID.MatchString(id) {
		err = h.readDocument(ctx, historyMarker, &document)
	}
	if errors.Is(err, fs.ErrNotExist) {
		return nil, missingHistory{fmt.Sprintf("%s has no history %q: %s is missing", c, id, h.path(historyMarker))}
	} else if err != nil {
		return nil, err
	}
	h.HistoryInfo = document.HistoryInfo
	return h, nil
}

type missingHistory struct{ message string }

func (e missingHistory) Error() string { return e.message }

func (e missingHistory) Unwrap() error { return fs.ErrNotExist }

// Histories returns the histories, oldest first, and what else it has found beside them.
func (c *Continuous) Histories(ctx context.Context) (histories []*History, problems []Problem, err error) {
	objects, err := c.location.List(ctx, "")
	if err != nil {
		return nil, nil, err
	}
	for _, object := range objects {
		if object.Name == continuousMarker || objstore.IsIgnored(object.Name) {
			continue
		}
		if !object.IsFolder || !historyID.MatchString(object.Name) {
			problems = append(problems, unknownObject(object.Name))
			continue
		}
		name := path.Join(object.Name, historyMarker)
		h, err := c.History(ctx, object.Name)
		if problem, ok := problemOf(name, err); ok {
			if isLeftover, err := (&History{HistoryInfo{ID: object.Name}, c}).isLeftover(ctx); err != nil {
				return nil, nil, err
			} else if !isLeftover {
				problems = append(problems, problem)
			}
		} else if err != nil {
			return nil, nil, err
		} else {
			histories = append(histories, h)
		}
	}
	return histories, problems, nil
}

// Select is Histories, or returns only the history with an id if that is not empty.
func (c *Continuous) Select(ctx context.Context, id string) ([]*History, []Problem, error) {
	if id == "" {
		return c.Histories(ctx)
	}
	h, err := c.History(ctx, id)
	if err != nil {
		return nil, nil, err
	}
	return []*History{h}, nil, nil
}

// Location returns the archive's location in its canonical form.
func (h *History) Location() string { return objstore.Canonical(h.archive.location) }

// path returns the name in the location of one of the history's files.
func (h *History) path(elements ...string) string { return path.Join(h.ID, path.Join(elements...)) }

// CheckPresent fails if the history has disappeared, as it does when a volume is unmounted. Writing on would fill the disk below the
// mount point with files that no restore finds. Writers check before an upload, and again before they report it as stored.
func (h *History) CheckPresent(ctx context.Context) error {
	_, err := h.archive.History(ctx, h.ID)
	return err
}

// origin says where a file was written, so that a copy from elsewhere is recognized.
type origin struct {
	Archive string `json:"archive"`
	Path    string `json:"path"`
}

func (h *History) originOf(name string) origin { return origin{h.archive.id, h.path(name)} }

// ownDocument is a document that embeds an origin.
type ownDocument interface{ check(want origin) error }

func (o origin) check(want origin) error {
	switch {
	case o.Archive != want.Archive:
		return foreign{damaged("%s belongs to another archive", want.Path)}
	case o.Path != want.Path:
		return foreign{damaged("%s is a copy of %q", want.Path, o.Path)}
	}
	return nil
}

// header is the first line of the content of a file, or of a part of it.
func (h *History) header(name, part string) string {
	return fmt.Sprintf("carillon archive %s %s %s\n", h.archive.id, h.path(name), part)
}

func (h *History) writeDocument(ctx context.Context, name string, document ownDocument) error {
	if err := objstore.WriteFile(ctx, h.archive.location, h.path(name), encodeDocument(document)); err != nil {
		return fmt.Errorf("write %s: %w", h.path(name), err)
	}
	return nil
}

func (h *History) readDocument(ctx context.Context, name string, document ownDocument) error {
	if err := readDocument(ctx, h.archive.location, h.path(name), document); err != nil {
		return err
	}
	return document.check(h.originOf(name))
}

// document is the JSON form of every description in an archive. SHA256 covers Body without its insignificant whitespace.
type document struct {
	Format int             `json:"format"`
	SHA256 string          `json:"sha256"`
	Body   json.RawMessage `json:"body"`
}

func encodeDocument(value any) []byte {
	body, _ := json.Marshal(value) // the package's types cannot fail
	content, _ := json.Marshal(document{ContinuousFormat, checksum(body), body})
	return append(content, '\n')
}

func readDocument(ctx context.Context, from objstore.Location, name string, value any) error {
	content, err := readFile(ctx, from, name, maxDocumentBytes)
	if err != nil {
		return err
	}
	return decodeDocument(name, content, value)
}

func decodeDocument(name string, content []byte, value any) error {
	content, err := checkEnvelope(name, content, ContinuousFormat)
	if err != nil {
		return err
	}
	var d document
	var body bytes.Buffer
	if json.Unmarshal(content, &d) != nil || d.Format < 1 || json.Compact(&body, d.Body) != nil {
		return damaged("%s is not a file of a Carillon archive", name)
	}
	if checksum(body.Bytes()) != d.SHA256 {
		return damaged("%s does not match its own checksum; it was edited or altered", name)
	}
	if err := json.Unmarshal(body.Bytes(), value); err != nil {
		return damaged("%s: %v", name, err)
	}
	return nil
}

// timedName returns a unique name that begins with a time. Names with the same time, as under a virtual clock, sort by real time.
func timedName(ms int64) string {
	return fmt.Sprintf("%s-%016x%s", time.UnixMilli(ms).UTC().Format(timeLayout), time.Now().UnixNano(), randomSuffix())
}

// timeOf returns the time with which the last element of a name begins.
func timeOf(name string) (ms int64, ok bool) {
	text, _, _ := strings.Cut(path.Base(name), "-")
	t, err := time.Parse(timeLayout, text)
	if err != nil {
		return 0, false
	}
	return t.UnixMilli(), true
}

func randomSuffix() string { return strings.ToLower(rand.Text()[:4]) }

// FormatTime formats a time in milliseconds as users write it after --at.
func FormatTime(ms int64) string { return time.UnixMilli(ms).UTC().Format("2006-01-02T15:04:05.999Z") }
