package format

import (
	"context"
	"maps"
	"slices"
	"sync"
)

type warnKey struct{}

// WithWarn returns a context in which Warn calls warn, possibly from several goroutines at once.
func WithWarn(ctx context.Context, warn func(message string)) context.Context {
	return context.WithValue(ctx, warnKey{}, warn)
}

// Warn tells the user something about the data. ctx is the context of Format.Open or Part.Read.
// The user gets equal messages once, and gets them again when the rows come from the cache.
// Warnings of a Part.Read that fails are dropped.
func Warn(ctx context.Context, message string) {
	if warn, ok := ctx.Value(warnKey{}).(func(string)); ok {
		warn(message)
	}
}

// Collect returns a context that keeps warnings, and a function that returns them: sorted, and
// each once.
func Collect(ctx context.Context) (context.Context, func() []string) {
	var mu sync.Mutex
	seen := map[string]bool{}
	add := func(message string) {
		mu.Lock()
		defer mu.Unlock()
		seen[message] = true
	}
	return WithWarn(ctx, add), func() []string {
		mu.Lock()
		defer mu.Unlock()
		return slices.Sorted(maps.Keys(seen))
	}
}
