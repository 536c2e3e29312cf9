package format

import (
	"context"
	"fmt"
	"strings"
)

// mismatchPhrase follows the file name in every warning that makes shards.Verify fail. It must not change, because the
// cache and indexes store warnings as text.
const mismatchPhrase = ": it doesn't agree with "

// WarnMismatch warns that file is inconsistent with the header or index named by metadata. The file's rows are still
// read, because saved states rely on them, but shards.Verify counts the file as bad.
func WarnMismatch(ctx context.Context, file, metadata, detail string) {
	Warn(ctx, fmt.Sprintf("%s%s%s: %s; copy the data again", file, mismatchPhrase, metadata, detail))
}

// CompareSize calls WarnMismatch if the file's size differs from expected. metadata names the header or index that
// declares the expected size.
func CompareSize(ctx context.Context, file string, size int64, metadata string, expected int64) {
	if size < expected {
		WarnMismatch(ctx, file, metadata, fmt.Sprintf("the file has only %d of %d bytes, so it may be truncated",
			size, expected))
	} else if size > expected {
		WarnMismatch(ctx, file, metadata, fmt.Sprintf("the file has %d bytes, expected %d", size, expected))
	}
}

// ParseMismatch extracts the file name from a warning created by WarnMismatch. ok is false for any other warning.
func ParseMismatch(warning string) (file string, ok bool) {
	file, _, ok = strings.Cut(warning, mismatchPhrase)
	return file, ok
}
