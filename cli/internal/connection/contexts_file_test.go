package connection

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
)

func TestContextsThatAreNotUTF8AreRefused(t *testing.T) {
	path := filepath.Join(t.TempDir(), "contexts.json")
	if err := os.WriteFile(path, []byte("{\"contexts\":\n{\"a\": {\"tokenFile\": \"/home/j\xf3zef/token\"}}}"), 0o600); err != nil {
		t.Fatal(err)
	}
	if contexts, err := readContexts(path); err == nil || !strings.Contains(err.Error(), "line 2 is not valid UTF-8") {
		t.Errorf("read %+v, %v", contexts, err)
	}
}
