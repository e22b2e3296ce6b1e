//go:build !unix

package crontab

import (
	"context"
	"errors"
)

func runAsInit(context.Context) error { return errors.ErrUnsupported }
