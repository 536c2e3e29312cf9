package remote

import (
	"context"
)

type waitKey struct{}

// OnWait returns a context in which operations call f with a reason when they start waiting, and with "" when they
// resume.
func OnWait(ctx context.Context, f func(why string)) context.Context {
	return context.WithValue(ctx, waitKey{}, f)
}

// ReportWait passes why to the callback registered with OnWait, if any.
func ReportWait(ctx context.Context, why string) {
	if f, ok := ctx.Value(waitKey{}).(func(string)); ok {
		f(why)
	}
}
