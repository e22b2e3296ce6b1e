package connection

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/carillon-scheduler/carillon/cli/internal/flags"
	"github.com/carillon-scheduler/carillon/cli/internal/input"
	"github.com/carillon-scheduler/carillon/client"
	"github.com/carillon-scheduler/carillon/internal/base/atomicfile"
	"github.com/carillon-scheduler/carillon/internal/text/usertext"
)

const (
	// ConfigVariable names a contexts file to use instead of the one in the user's configuration directory.
	ConfigVariable = "CARILLON_CONFIG"
	// MaxContextsBytes is the size of the largest contexts file.
	MaxContextsBytes = 1 << 20
	// contextsLockTimeout is how long a change waits for another command to finish its own.
	contextsLockTimeout = 5 * time.Second
)

// Contexts is the content of the file that stores the contexts.
type Contexts struct {
	Current  string              `json:"current,omitempty"`
	Contexts map[string]Settings `json:"contexts"`
}

func contextsPath() (string, error) {
	if path := os.Getenv(ConfigVariable); path != "" {
		return path, nil
	}
	dir, err := os.UserConfigDir()
	if err != nil {
		return "", fmt.Errorf("find the contexts file: %w; name one with %s", err, ConfigVariable)
	}
	return filepath.Join(dir, "carillon", "contexts.json"), nil
}

// LoadContexts returns the saved contexts. A user without a usable configuration directory, as a service often is, has none.
func LoadContexts() (*Contexts, error) {
	path, err := contextsPath()
	if err == nil && os.Getenv(ConfigVariable) == "" {
		_, err = os.Stat(path)
	}
	if err != nil {
		return &Contexts{}, nil
	}
	f, err := readContexts(path)
	if err != nil {
		return nil, err
	}
	for name, n := range f.Contexts {
		if f.Contexts[name], err = n.Expanded(); err != nil {
			return nil, err
		}
	}
	return f, nil
}

// Expanded returns saved settings with the directory of the contexts file in place of input.ConfigDir.
func (n Settings) Expanded() (Settings, error) {
	path, err := contextsPath()
	if err == nil {
		err = input.ExpandConfigDir(path, &n.TokenFile, &n.CA, &n.ClientCert, &n.ClientKey)
	}
	return n, err
}

// readContexts reads a contexts file. One that is missing or blank has no contexts.
func readContexts(path string) (*Contexts, error) {
	f := &Contexts{}
	text, err := usertext.ReadFile(path, MaxContextsBytes)
	switch {
	case errors.Is(err, fs.ErrNotExist), err == nil && len(bytes.TrimSpace(text)) == 0:
		return f, nil
	case err != nil:
		return nil, fmt.Errorf("read contexts: %w", err)
	}
	// Unmarshal checks the whole text, and the decoder the names: a misspelled setting must not be dropped silently.
	var syntax *json.SyntaxError
	if err = json.Unmarshal(text, new(json.RawMessage)); errors.As(err, &syntax) {
		err = fmt.Errorf("line %d is not valid JSON", 1+bytes.Count(text[:syntax.Offset], []byte("\n")))
	} else if err = usertext.CheckUTF8(text); err == nil {
		decoder := json.NewDecoder(bytes.NewReader(text))
		decoder.DisallowUnknownFields()
		err = decoder.Decode(f)
	}
	if err != nil {
		return nil, fmt.Errorf("read contexts: %s: %w; correct or delete the file", path, err)
	}
	return f, nil
}

// Names returns the names of the contexts in order.
func (f *Contexts) Names() []string { return slices.Sorted(maps.Keys(f.Contexts)) }

// ChangeContexts applies change to the saved contexts. The new content goes to a lock file that then replaces the contexts file,
// so readers never see a partial file and concurrent changes are not lost.
func ChangeContexts(ctx context.Context, change func(*Contexts) error) error {
	path, err := contextsPath()
	if err != nil {
		return err
	}
	return ChangeContextsAt(ctx, path, change)
}

// ChangeContextsAt is ChangeContexts for the file at path.
func ChangeContextsAt(ctx context.Context, path string, change func(*Contexts) error) error {
	if target, err := filepath.EvalSymlinks(path); err == nil {
		if path = target; !IsRegularFile(path) {
			return fmt.Errorf("save contexts: %s is not a regular file; set %s to the name of one", path, ConfigVariable)
		}
	}
	lock, err := lockContexts(ctx, path)
	if err != nil {
		return fmt.Errorf("save contexts: %w", err)
	}
	if err := writeChanged(lock, path, change); err != nil {
		return errors.Join(err, lock.Discard())
	}
	return lock.Commit()
}

func lockContexts(ctx context.Context, path string) (*atomicfile.File, error) {
	if err := os.MkdirAll(filepath.Dir(path), 0o700); err != nil {
		return nil, err
	}
	for began := time.Now(); ; {
		lock, err := atomicfile.Begin(path, path+".lock", 0o600)
		switch {
		case !errors.Is(err, fs.ErrExist):
			return lock, err
		case time.Since(began) >= contextsLockTimeout:
			return nil, fmt.Errorf("%s.lock exists; delete it unless another 'carillon contexts' command is running", path)
		case Sleep(ctx, 10*time.Millisecond) != nil:
			return nil, ctx.Err()
		}
	}
}

// writeChanged reads the contexts at path, changes them and writes them to out.
func writeChanged(out io.Writer, path string, change func(*Contexts) error) error {
	f, err := readContexts(path)
	if err != nil {
		return err
	}
	if f.Contexts == nil {
		f.Contexts = map[string]Settings{}
	}
	if err := change(f); err != nil {
		return err
	}
	text, err := json.MarshalIndent(f, "", "  ")
	if err != nil {
		return fmt.Errorf("encode contexts: %w", err)
	}
	if text = append(text, '\n'); len(text) > MaxContextsBytes {
		return fmt.Errorf("save contexts: %s would be larger than %d KiB; delete some contexts", path, MaxContextsBytes>>10)
	}
	if _, err := out.Write(text); err != nil {
		return fmt.Errorf("save contexts: %w", err)
	}
	return nil
}

// Find returns a context, or an error that wraps client.ErrNotFound.
func (f *Contexts) Find(name string) (Settings, error) {
	n, ok := f.Contexts[name]
	if !ok {
		return n, fmt.Errorf("context %q %w%s; 'carillon contexts list' shows the contexts", name, client.ErrNotFound, flags.DidYouMean(name, f.Names()))
	}
	return n, nil
}
