//go:build unix && !linux

package feed

import "os"

// These are the fallbacks for the functions of system_linux.go.

func createMemoryFile(temporary *tempFileName) (*os.File, error) {
	return createUnlinkedFile(temporary)
}
func prefault([]byte)          {}
func releasePages([]byte) bool { return false }
func awaitExit(parent int)     { pollExit(parent) }
