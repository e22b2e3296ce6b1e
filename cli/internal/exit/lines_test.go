package exit

import (
	"errors"
	"fmt"
	"slices"
	"testing"
)

func TestErrorsBreakOnlyAtTheProgramsOwnLines(t *testing.T) {
	err := fmt.Errorf("before: %w; after", errors.Join(errors.New("a\nb"), fmt.Errorf("%w and %w", errors.New("c"), errors.New("d"))))
	if got, want := Lines(err), []string{"before: a\nb", "c and d; after"}; !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}
