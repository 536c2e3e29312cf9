package train

import (
	"context"
	"errors"
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/shardfeed/shardfeed/trainer/ranks/rendezvous"
)

// When Ctrl-C interrupts all ranks, the error reports the signal rather than the first rank that stopped. If only one
// rank receives a signal, the error identifies that rank.
func TestInterruptIsNotReportedAsRankFailure(t *testing.T) {
	signalled := errors.New("interrupt signal received") // the cause that signal.NotifyContext sets
	other := func(words string) error {
		return fmt.Errorf("step 3: %w", &rendezvous.RankError{Rank: 1, Host: "node7", PID: 4711, Words: words})
	}
	for _, c := range []struct {
		name  string
		err   error
		after time.Duration // delay until this rank receives the signal; 0 means never
		want  string
	}{
		{"no error", nil, time.Nanosecond, "<nil>"},
		{"this rank's own wait", fmt.Errorf("all-reduce: %w; rank 1 has not come", signalled), time.Nanosecond, "interrupt signal received"},
		{"another rank was faster", other("deliver: interrupt signal received"), 100 * time.Millisecond, "interrupt signal received"},
		{"another rank alone", other("deliver: terminated signal received"), 0, "step 3: rank 1 (node7, pid 4711) failed: deliver: terminated signal received"},
		{"another rank has failed, and the launcher ends the others", other("disk full"), time.Nanosecond, "step 3: rank 1 (node7, pid 4711) failed: disk full"},
	} {
		synctest.Test(t, func(t *testing.T) {
			ctx, cancel := context.WithCancelCause(t.Context())
			defer cancel(nil)
			if c.after > 0 {
				time.AfterFunc(c.after, func() { cancel(signalled) })
				time.Sleep(time.Nanosecond)
				synctest.Wait()
			}
			if got := fmt.Sprint(preferSignalError(ctx, c.err)); got != c.want {
				t.Errorf("%s:\n got %s\nwant %s", c.name, got, c.want)
			}
		})
	}
}
