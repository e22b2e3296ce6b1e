package spec

import (
	"strconv"
	"strings"

	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// IsKeyed reports whether a create has a unique or debounce key.
func IsKeyed(c *storagev1.CreateJob) bool { return c.UniqueKey != "" || c.DebounceKey != "" }

// KeyedJobID completes a key's prefix with an incarnation, so that higher incarnations
// sort first: a letter that decreases with the number of digits, and then the
// complement of each hexadecimal digit.
func KeyedJobID(prefix string, incarnation uint64) string {
	const digits = "0123456789abcdef"
	hex := strconv.FormatUint(incarnation, 16)
	id := append([]byte(prefix), 'z'-byte(len(hex)))
	for i := range len(hex) {
		id = append(id, digits[15-strings.IndexByte(digits, hex[i])])
	}
	return string(id)
}
