package convert

import (
	"fmt"
	"strings"
	"unicode"
)

// maxColumns is the width of the widest spreadsheet.
const maxColumns = 16_384

// cutAtWideRow returns the text before the first row with more than maxColumns cells, and an error if there is such a row. Package csv
// has no limit, and allocates about 100 bytes even for an empty cell.
func cutAtWideRow(text string, separator rune) (string, error) {
	for rest := text; rest != ""; {
		before := text[:len(text)-len(rest)]
		for cells, more := 1, true; more; cells++ {
			if cells > maxColumns {
				return before, fmt.Errorf("line %d has more than %d columns", strings.Count(before, "\n")+1, maxColumns)
			}
			rest, more = strings.CutPrefix(skipCell(rest, separator), string(separator))
		}
		// This is the line's end, or a misplaced quote, after which package csv also skips the line.
		_, rest, _ = strings.Cut(rest, "\n")
	}
	return text, nil
}

// skipCell returns the text after its first cell.
func skipCell(text string, separator rune) string {
	if separator != '\t' {
		text = strings.TrimLeftFunc(text, func(r rune) bool { return r != '\n' && unicode.IsSpace(r) })
	}
	if !strings.HasPrefix(text, `"`) {
		return strings.TrimLeftFunc(text, func(r rune) bool { return r != separator && r != '\n' && r != '"' })
	}
	for strings.HasPrefix(text, `"`) { // a doubled quote continues the cell
		_, text, _ = strings.Cut(text[1:], `"`)
	}
	return text
}
