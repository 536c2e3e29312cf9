package source

import (
	"context"
	"os"
)

// CopyOpener opens a complete, verified local copy of a file, or returns nil if there is none. The caller must close
// the file.
type Stored func(context.Context, File) *os.File

type (
	storedKey struct{}
	copiesKey struct{}
)

// WithLocalCopies returns a context in which remote files are read from the local copies that open provides.
func WithStored(ctx context.Context, open Stored) context.Context {
	return context.WithValue(ctx, storedKey{}, open)
}

// openLocalCopy opens the local copy of the remote file f, or returns nil if there is none.
func openStored(ctx context.Context, f File) *os.File {
	if open, ok := ctx.Value(storedKey{}).(Stored); ok {
		return open(ctx, f)
	}
	return nil
}

// MaxParallelCopies is the number of files that are copied concurrently from a mounted object store.
const CopiedAtOnce = 8

// WithMountCopies is like WithLocalCopies, but applies to files on a mounted object store. open may block while it
// creates the copy.
func WithCopies(ctx context.Context, open Stored) context.Context {
	return context.WithValue(ctx, copiesKey{}, open)
}

// MountCopyOpener returns the function that was passed to WithMountCopies, or nil.
func CopiesOf(ctx context.Context) Stored {
	open, _ := ctx.Value(copiesKey{}).(Stored)
	return open
}
