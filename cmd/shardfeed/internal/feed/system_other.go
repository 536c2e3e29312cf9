//go:build !unix

package feed

import (
	"errors"
	"os"
)

var errSystem = errors.New("feed: sharing batches with Python requires Linux or macOS; on Windows, use WSL")

func sharedMemory(*temporaryName, int, func(int) error) ([]byte, *os.File, error) {
	return nil, nil, errSystem
}
func mapShared(int) ([]byte, error)            { return nil, errSystem }
func populate([]byte)                          {}
func discard([]byte) bool                      { return false }
func rightsOf(int) []byte                      { return nil }
func descriptorsIn([]byte, int) ([]int, error) { return nil, errSystem }
func awaitExit(int)                            {}
