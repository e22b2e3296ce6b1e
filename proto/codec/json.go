package codec

import (
	"strconv"
	"unicode/utf16"
)

// escapeBytes is the length of an escape like \u00e9.
const escapeBytes = 6

// LoneSurrogate returns the offset of the first unpaired surrogate escape, such as \ud800, in a JSON text, or -1 if there
// is none. Decoders either replace such an escape silently or fail without saying why.
func LoneSurrogate(data []byte) int {
	for i := 0; i < len(data); i++ {
		if data[i] != '\\' {
			continue
		}
		r := escaped(data[i:])
		switch {
		case !utf16.IsSurrogate(r):
			i++ // an escaped character cannot start another escape
		case utf16.DecodeRune(r, escaped(data[min(i+escapeBytes, len(data)):])) == '\uFFFD':
			return i
		default:
			i += 2*escapeBytes - 1
		}
	}
	return -1
}

// escaped returns the value of the Unicode escape at the start of data, or -1 if there is none.
func escaped(data []byte) rune {
	if len(data) < escapeBytes || data[0] != '\\' || data[1] != 'u' {
		return -1
	}
	code, err := strconv.ParseUint(string(data[2:escapeBytes]), 16, 16)
	if err != nil {
		return -1
	}
	return rune(code)
}
