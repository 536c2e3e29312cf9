package optim

import (
	"testing"

	"github.com/shardfeed/shardfeed/trainer/internal/builtin"
)

// A user's type inherits the methods of the optimizer that it embeds, but its Update may differ, so it gets no handle.
func TestOnlyBuiltInOptimizersHaveViews(t *testing.T) {
	for _, o := range []any{new(SGD), new(AdamW)} {
		if builtin.NewView(o) == nil {
			t.Errorf("%T has no view", o)
		}
	}
	for _, o := range []any{nil, &struct{ SGD }{}, struct{ *AdamW }{new(AdamW)}, struct{ *SGD }{}, &struct{ *SGD }{}} {
		if builtin.NewView(o) != nil {
			t.Errorf("%T has a view", o)
		}
	}
}
