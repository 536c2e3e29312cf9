package source

import (
	"context"
	"os"
)

// CopyOpener opens a complete, verified local copy of a file, or returns nil if there is none. The caller must close
// the file.
type CopyOpener func(context.Context, File) *os.File

type (
	localCopiesKey struct{}
	mountCopiesKey struct{}
)

// WithLocalCopies returns a context in which remote files are read from the local copies that open provides.
func WithLocalCopies(ctx context.Context, open CopyOpener) context.Context {
	return context.WithValue(ctx, localCopiesKey{}, open)
}

// openLocalCopy opens the local copy of the remote file f, or returns nil if there is none.
func openLocalCopy(ctx context.Context, f File) *os.File {
	if open, ok := ctx.Value(localCopiesKey{}).(CopyOpener); ok {
		return open(ctx, f)
	}
	return nil
}

// MaxParallelCopies is the number of files that are copied concurrently from a mounted object store.
const MaxParallelCopies = 8

// WithMountCopies is like WithLocalCopies, but applies to files on a mounted object store. open may block while it
// creates the copy.
func WithMountCopies(ctx context.Context, open CopyOpener) context.Context {
	return context.WithValue(ctx, mountCopiesKey{}, open)
}

// MountCopyOpener returns the function that was passed to WithMountCopies, or nil.
func MountCopyOpener(ctx context.Context) CopyOpener {
	open, _ := ctx.Value(mountCopiesKey{}).(CopyOpener)
	return open
}
