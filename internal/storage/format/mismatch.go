package format

import (
	"fmt"

	"github.com/shardfeed/shardfeed/internal/storage/note"
)

// CompareSize reports a [note.Mismatch] if the file's size differs from expected. metadata names the header or index that
// declares the expected size.
func CompareSize(notes note.Sink, file string, size int64, metadata string, expected int64) {
	if size < expected {
		notes.Add(note.Mismatch(file, metadata, fmt.Sprintf("the file has only %d of %d bytes, so it may be truncated", size, expected)))
	} else if size > expected {
		notes.Add(note.Mismatch(file, metadata, fmt.Sprintf("the file has %d bytes, expected %d", size, expected)))
	}
}
