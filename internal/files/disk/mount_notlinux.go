//go:build !linux

package disk

import "io/fs"

// Device always returns 0, because MountOf ignores the device on this platform.
func Device(fs.FileInfo) uint64 { return 0 }

// MountOf always reports a local disk, because file system types are detected only on Linux.
func MountOf(uint64) Mount { return Mount{} }
