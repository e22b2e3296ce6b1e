package input

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
)

func TestAliasesExpandToAtMostOneMebibyte(t *testing.T) {
	atLimit := "a: &a " + strings.Repeat("x", 1023) + "\nb: [" + strings.Repeat("*a,", 1023) + "]\n"
	for text, accepted := range map[string]bool{atLimit: true, atLimit + "c: ''": false} {
		path := filepath.Join(t.TempDir(), "carillon.yaml")
		if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
		if _, err := ReadConfig(path); (err == nil) != accepted {
			t.Errorf("%d bytes: %v", len(text), err)
		}
	}
}
