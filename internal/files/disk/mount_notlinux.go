//go:build !linux

package disk

import "io/fs"

// Device returns 0, since Mounts knows no device.
func Device(fs.FileInfo) uint64 { return 0 }

// Mounts returns nil: only Linux's types of file systems are known.
func Mounts() map[uint64]Mount { return nil }
