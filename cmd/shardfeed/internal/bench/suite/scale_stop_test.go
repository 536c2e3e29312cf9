package suite

import (
	"errors"
	"testing"
)

func TestScaleOrderStopsAtFirstError(t *testing.T) {
	calls := 0
	err := measureScaleOrder(t.Context(), Config{}, nil, func(comparison) error {
		calls++
		return errStopped
	})
	if calls != 1 || !errors.Is(err, errStopped) {
		t.Errorf("got %d calls and %v, want 1 call and %v", calls, err, errStopped)
	}
}
