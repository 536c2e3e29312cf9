//go:build !linux

package mmap

import "math"

// MaxFiles returns math.MaxInt, because this platform has no known limit on mappings.
func MaxFiles() int { return math.MaxInt }

func explainMapError(err error) error { return err }

func adviseHuge([]byte) {}

// Collapse is a no-op, because only Linux can move mapped files into huge pages.
func Collapse([]byte) {}

func populate([]byte) bool { return false }
