package format

import (
	"fmt"

	"github.com/shardfeed/shardfeed/internal/platform/memory"
)

// These are the measured costs of reading, which docs/reference/limits.md also states.
const (
	rowCopies              = 6       // how often a row's values are copied on their way from the file to a shard or batch
	bytesPerColumn         = 5 << 10 // the memory for a column's name, type and buffers, in all stages
	bytesPerStreamedColumn = 8 << 10
)

// CheckRowMemory returns an error if there is not enough memory to process a row whose values take size bytes.
func CheckRowMemory(size int64) error { return memory.Check(2*size, rowCopies*size) }

// CheckColumnMemory returns an error if there is not enough memory to process a table with n columns.
func CheckColumnMemory(n int, mode Mode) error {
	cost := int64(bytesPerColumn)
	if mode.Streamed {
		cost = bytesPerStreamedColumn
	}
	if err := memory.Check(0, int64(n)*cost); err != nil {
		return fmt.Errorf("cannot read %d columns: %w, or store wide rows as lists in Parquet, or as a .npy file", n, err)
	}
	return nil
}
