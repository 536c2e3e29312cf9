//go:build !linux

package disk

import "os"

// StartSync does nothing on this system.
func StartSync(*os.File, int64, int64) {}

// Reserve does nothing on this system.
func Reserve(*os.File, int64, int64) {}
