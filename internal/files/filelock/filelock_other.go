//go:build (!unix && !windows) || solaris || aix

package filelock

import (
	"errors"
	"os"
)

func tryLock(*os.File, Mode) error                 { return errors.ErrUnsupported }
func open(name string, flag int) (*os.File, error) { return os.OpenFile(name, flag, 0o666) }
func existingFlag(Mode) int                        { return os.O_RDONLY }
func unlink(name string, _ func() error) error     { return os.Remove(name) }
