package remote

import (
	"context"
)

type waitKey struct{}

// OnWait returns a context whose work tells f why it waits, and "" when it goes on.
func OnWait(ctx context.Context, f func(why string)) context.Context {
	return context.WithValue(ctx, waitKey{}, f)
}

// ReportWait calls the function of OnWait, if there is one.
func ReportWait(ctx context.Context, why string) {
	if f, ok := ctx.Value(waitKey{}).(func(string)); ok {
		f(why)
	}
}
