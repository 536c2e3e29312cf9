//go:build !linux

package netns

import (
	"errors"
	"os/exec"
)

func startInNamespace(*exec.Cmd) error { return errors.ErrUnsupported }
