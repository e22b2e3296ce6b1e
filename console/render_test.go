package console

import (
	"io/fs"
	"regexp"
	"testing"
)

func TestEveryPageTemplateDefinesItsContent(t *testing.T) {
	for name, set := range templates() {
		if set.Lookup("main") == nil {
			t.Errorf("%s.html does not define main", name)
		}
	}
}

// The content security policy would block inline code and other hosts, and an absolute path would break under a prefix.
func TestTemplatesUseOnlyRelativeAddressesAndNoInlineCode(t *testing.T) {
	forbidden := regexp.MustCompile(`\s(style|on[a-z]+)=|<style|<script>|\s(href|src|action|formaction)="(/|https?:)`)
	paths, _ := fs.Glob(files, "templates/*")
	for _, path := range paths {
		text, _ := files.ReadFile(path)
		if found := forbidden.Find(text); found != nil {
			t.Errorf("%s has %q", path, found)
		}
	}
}
