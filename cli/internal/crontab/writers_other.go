//go:build !unix

package crontab

import "os"

// checkWriters accepts every file, because this system has no root user.
func (*loader) checkWriters(*os.File) error { return nil }

// checkLink accepts every link, for the same reason.
func (*loader) checkLink(*os.File) error { return nil }
