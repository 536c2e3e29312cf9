package source

import (
	"context"
	"os"
)

type storedKey struct{}

// WithStored returns a context in which remote files are read from this machine, if open returns
// a whole and checked copy. Otherwise it returns nil. The reader closes the copy.
func WithStored(ctx context.Context, open func(File) *os.File) context.Context {
	return context.WithValue(ctx, storedKey{}, open)
}

// openStored returns the copy of a remote file, or nil.
func openStored(ctx context.Context, f File) *os.File {
	if open, ok := ctx.Value(storedKey{}).(func(File) *os.File); ok {
		return open(f)
	}
	return nil
}
