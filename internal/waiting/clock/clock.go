// Package clock passes timestamps between processes on the same machine. Durations remain correct even if the system
// clock is adjusted.
package clock

import (
	"fmt"
	"strconv"
	"time"
)

// Text encodes t as a string that another process can decode with Parse.
func Text(t time.Time) string {
	return strconv.FormatInt(int64(sinceBoot()-time.Since(t)), 10)
}

// Parse returns the time that Text encoded in another process. It fails if the
// time is in the future, because then the text comes from another machine or
// from before a reboot.
func Parse(text string) (time.Time, error) {
	at, err := strconv.ParseInt(text, 10, 64)
	if err != nil {
		return time.Time{}, fmt.Errorf("clock: %w", err)
	}
	ago := sinceBoot() - time.Duration(at)
	if ago < 0 {
		return time.Time{}, fmt.Errorf("clock: timestamp %s is in the future", text)
	}
	return time.Now().Add(-ago), nil
}
