//go:build !linux

package mmap

import "math"

// MaxFiles returns the largest int: no limit is known.
func MaxFiles() int { return math.MaxInt }

func explain(err error) error { return err }

func adviseHuge([]byte) {}

// Collapse does nothing: only Linux moves files into huge pages.
func Collapse([]byte) {}

func populate([]byte) bool { return false }
