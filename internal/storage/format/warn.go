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

// Warn reports a warning about the data to the user. ctx must come from Format.Open or Part.Read. Warnings are
// deduplicated, and are replayed when the rows are later read from the cache. If Part.Read fails, its warnings are
// dropped.
func Warn(ctx context.Context, message string) {
	if warn, ok := ctx.Value(warnKey{}).(func(string)); ok {
		warn(message)
	}
}

// CollectWarnings returns a context that collects the messages passed to Warn, and a function that returns them
// sorted and deduplicated.
func CollectWarnings(ctx context.Context) (context.Context, func() []string) {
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

// NeededAtOpen returns the warnings from reading rows that must be repeated whenever the dataset is opened, even if
// those rows are never read again. They are the mismatches (see [ParseMismatch]) and corrections (see [NoteCorrection]).
func NeededAtOpen(warnings []string) (needed []string) {
	for _, warning := range warnings {
		_, isMismatch := ParseMismatch(warning)
		_, isCorrection := CutCorrection(warning)
		if isMismatch || isCorrection {
			needed = append(needed, warning)
		}
	}
	return needed
}
