// Package timeouts keeps tests that involve real time from failing on a busy machine.
package timeouts

import (
	"testing"
	"time"
)

// Hang limits a wait for something that should happen at once. Only a hang exceeds it.
const Hang = time.Minute

// Retry runs a test that waits for a timeout to expire, and needs other work to finish before that. It calls try with
// the timeout first. If try returns an error, the machine may have been too busy, so Retry calls it with 4 and then 16
// times that timeout. The test fails if the last call returns an error.
//
// try must report a result that no delay explains to t itself, so that another attempt cannot hide it.
func Retry(t testing.TB, first time.Duration, try func(timeout time.Duration) error) {
	t.Helper()
	for _, timeout := range []time.Duration{first, 4 * first} {
		err := try(timeout)
		if err == nil || t.Failed() {
			return
		}
		t.Logf("retrying, because a timeout of %v may have been too short: %v", timeout, err)
	}
	if err := try(16 * first); err != nil {
		t.Error(err)
	}
}
