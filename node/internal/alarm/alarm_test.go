package alarm

import (
	"strings"
	"testing"
)

func TestJoinAbbreviatesLongLists(t *testing.T) {
	if text := Join([]string{"a", "b"}); text != "a, b" {
		t.Error(text)
	}
	if text := Join(strings.Split("1 2 3 4 5 6 7 8 9 10 11 12", " ")); text != "1, 2, 3, 4, 5, 6, 7, 8, 9, 10 and 2 more" {
		t.Error(text)
	}
}
