//go:build !amd64

package strips

import (
	"unsafe"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/storage/format/cpucache"
)

// Prefetch starts loading the first size bytes of each row into the CPU cache.
func Prefetch(rows []Row, size int) {
	for _, row := range rows {
		cpucache.Prefetch(row.Bytes(0, size))
	}
}

// Fence makes the uncached writes of Split visible to other cores.
func Fence() {}

func split(*[4]unsafe.Pointer, []Row, int, int, bool, Ahead) int { return 0 }

func join(unsafe.Pointer, int, *[4]unsafe.Pointer, int, int) int { return 0 }

func copyVectors([]byte, int, []Row, int, int, Ahead) bool { return false }

func convertVectors([]float32, int, []Row, int, int, batch.Type, Ahead) bool { return false }
