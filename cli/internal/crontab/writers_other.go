//go:build !unix

package crontab

import "os"

// checkWriters accepts every file, because this system has no root user.
func (*loader) checkWriters(*os.File) error { return nil }
