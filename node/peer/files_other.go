//go:build !linux

package peer

import "errors"

// memoryFiles fails, because this platform has no anonymous files that can be opened by a path.
func (c *Credentials) memoryFiles() (*Files, error) { return nil, errors.ErrUnsupported }
