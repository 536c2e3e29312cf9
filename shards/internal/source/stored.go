package source

import (
	"context"
	"os"
)

// Stored opens a whole and checked copy of a file, which the caller closes. It returns nil if there is none.
type Stored func(context.Context, File) *os.File

type (
	storedKey struct{}
	copiesKey struct{}
)

// WithStored returns a context in which remote files are read from their copies.
func WithStored(ctx context.Context, open Stored) context.Context {
	return context.WithValue(ctx, storedKey{}, open)
}

// openStored returns the copy of a remote file, or nil.
func openStored(ctx context.Context, f File) *os.File {
	if open, ok := ctx.Value(storedKey{}).(Stored); ok {
		return open(ctx, f)
	}
	return nil
}

// CopiedAtOnce is how many files of a bucket mount are copied side by side.
const CopiedAtOnce = 8

// WithCopies is WithStored for the files of a bucket mount. open may take the time to make the copy.
func WithCopies(ctx context.Context, open Stored) context.Context {
	return context.WithValue(ctx, copiesKey{}, open)
}

// CopiesOf returns the function of WithCopies, or nil.
func CopiesOf(ctx context.Context) Stored {
	open, _ := ctx.Value(copiesKey{}).(Stored)
	return open
}
