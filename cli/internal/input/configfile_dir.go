package input

import (
	"fmt"
	"path/filepath"
	"strings"

	"go.yaml.in/yaml/v4"
)

// ConfigDir stands for the directory of the file in which it appears, so that a file can be moved together with those that it names.
const ConfigDir = "$CONFIG_DIR/"

// ExpandConfigDir replaces ConfigDir in values that were read from the file at path.
func ExpandConfigDir(path string, values ...*string) error {
	for _, value := range values {
		if !strings.Contains(*value, ConfigDir) {
			continue
		}
		dir, err := filepath.Abs(filepath.Dir(path))
		if err != nil {
			return fmt.Errorf("%s: expand %s: %w", path, ConfigDir, err)
		}
		*value = strings.ReplaceAll(*value, ConfigDir, dir+string(filepath.Separator))
	}
	return nil
}

// expandValues applies ExpandConfigDir to a tree, which may be nil.
func expandValues(path string, n *yaml.Node) error {
	if n == nil {
		return nil
	}
	for _, child := range n.Content {
		if err := expandValues(path, child); err != nil {
			return err
		}
	}
	return ExpandConfigDir(path, &n.Value)
}
