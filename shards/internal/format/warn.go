package format

import "context"

type warnKey struct{}

// WithWarn returns a context in which Warn calls warn, possibly from several goroutines at once.
func WithWarn(ctx context.Context, warn func(message string)) context.Context {
	return context.WithValue(ctx, warnKey{}, warn)
}

// Warn tells the user something about the data. ctx is that of Format.Open or Part.Read.
// The user gets equal messages once, and gets them again when the rows come from the cache.
// Warnings of a Part.Read that fails are dropped.
func Warn(ctx context.Context, message string) {
	if warn, ok := ctx.Value(warnKey{}).(func(string)); ok {
		warn(message)
	}
}
