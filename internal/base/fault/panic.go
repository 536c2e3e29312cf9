package fault

import (
	"fmt"
	"runtime/debug"
)

// FromPanic returns an error with a recovered value and the current stack. It wraps the value if that is an error.
func FromPanic(value any) error {
	err, ok := value.(error)
	if !ok {
		err = fmt.Errorf("%v", value)
	}
	return fmt.Errorf("panic: %w\n%s", err, debug.Stack())
}
