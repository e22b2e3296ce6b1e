package identity

import "strings"

// IsBackedUp reports whether an access record belongs in a backup. The signing key does not, because a restored cluster must reject the
// lease tokens of the old one.
func IsBackedUp(key string) bool {
	return key == modeKey || strings.HasPrefix(key, tokenPrefix) || strings.HasPrefix(key, bindingPrefix)
}
