//go:build !race

package pinned

import "github.com/shardfeed/shardfeed/internal/files/mmap"

// These functions provide the memory of a Host. It is mapped outside the Go heap, to allow huge pages
// and page-locking. Builds with -race use memory_race.go instead.

func allocate(n int) ([]byte, error) { return mmap.Anonymous(n) }
func lock(b []byte) error            { return mmap.Lock(b) }
func free(b []byte) error            { return mmap.Free(b) }
