//go:build unix && !linux

package feed

import "os"

// These are the fallbacks for the functions of system_linux.go.

func memoryFile(temporary *temporaryName) (*os.File, error) { return unlinkedFile(temporary) }
func populate([]byte)                                       {}
func discard([]byte) bool                                   { return false }
func awaitExit(parent int)                                  { pollExit(parent) }
