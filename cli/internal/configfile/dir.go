package configfile

import (
	"fmt"
	"path/filepath"
	"strings"

	"go.yaml.in/yaml/v4"
)

// Dir stands for the directory of the file in which it appears, so that a file can be moved together with those that it names.
const Dir = "$CONFIG_DIR/"

// ExpandDir replaces Dir in values that were read from the file at path.
func ExpandDir(path string, values ...*string) error {
	for _, value := range values {
		if !strings.Contains(*value, Dir) {
			continue
		}
		dir, err := filepath.Abs(filepath.Dir(path))
		if err != nil {
			return fmt.Errorf("%s: expand %s: %w", path, Dir, err)
		}
		*value = strings.ReplaceAll(*value, Dir, dir+string(filepath.Separator))
	}
	return nil
}

// expandValues applies ExpandDir to a tree, which may be nil.
func expandValues(path string, n *yaml.Node) error {
	if n == nil {
		return nil
	}
	for _, child := range n.Content {
		if err := expandValues(path, child); err != nil {
			return err
		}
	}
	return ExpandDir(path, &n.Value)
}
