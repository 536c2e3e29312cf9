package skipping

import (
	"errors"

	"github.com/shardfeed/shardfeed/internal/base/fault"
)

// OrWarn returns skipped, the user's callback for skipped rows. If that is nil, it returns a callback that passes a
// message to warn for each row that has not caused a warning yet.
func OrWarn(skipped func(error), warn func(string)) func(error) {
	if skipped != nil {
		return skipped
	}
	return func(err error) {
		if !errors.Is(err, fault.ErrWarned) {
			warn("skipping " + err.Error())
		}
	}
}
