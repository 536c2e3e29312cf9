//go:build !race

package pinned

import "github.com/shardfeed/shardfeed/internal/files/mmap"

// Memory is mapped outside the Go heap, to use huge pages and page-locking.
func allocate(n int) ([]byte, error) { return mmap.Anonymous(n) }
func lock(b []byte) error            { return mmap.Lock(b) }
func free(b []byte) error            { return mmap.Free(b) }
