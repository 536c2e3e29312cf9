package pinned_test

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/shardfeed/shardfeed/internal/testsupport/stagetest"
	"github.com/shardfeed/shardfeed/pinned"
)

// slowCopyDevice is a Host on which every copy takes one second.
type slowCopyDevice struct{ *pinned.Host }

func (d slowCopyDevice) Copy(dst pinned.Mem, src []byte) (pinned.Fence, error) {
	d.QueueCopy(func() { time.Sleep(time.Second) })
	return d.Host.Copy(dst, src)
}

// On a device with host-readable memory, each batch is fully copied before it is yielded, so the caller can read it
// directly. With a Depth above 1, later copies overlap with the caller's work.
func TestFeederCompletesCopyBeforeYielding(t *testing.T) {
	const steps = 6
	for depth, want := range map[int]time.Duration{1: steps * time.Second, 2: time.Second, 4: time.Second} {
		synctest.Test(t, func(t *testing.T) {
			dev := slowCopyDevice{pinned.NewHost()}
			f := pinned.NewFeeder(newTestSource(nil, steps), dev, pinned.FeederConfig{Depth: depth})
			for b, err := range f.Epoch(t.Context(), 1, 0) {
				if err != nil {
					t.Fatal(err)
				}
				checkBatch(t, b)
				time.Sleep(2 * time.Second)
				checkBatch(t, b)
			}
			if s := f.Stats(); s.Steps != steps || s.Wait != want {
				t.Errorf("depth %d: %d steps waited %v, want %d and %v", depth, s.Steps, s.Wait, steps, want)
			}
			closeAll(t, f, dev)
		})
	}
}

// The Feeder does not deadlock if queued compute work blocks until a later step, which needs the same device buffer,
// has been yielded.
func TestBlockedComputeDoesNotDeadlockFeeder(t *testing.T) {
	const steps = 8
	for _, depth := range []int{1, 2, 3} {
		synctest.Test(t, func(t *testing.T) {
			r := newFeederFixture(t, steps, depth, nil)
			results := make(chan int)
			for b, err := range r.feeder.Epoch(t.Context(), 1, 0) {
				if err != nil {
					t.Fatal(err)
				}
				checkBatch(t, b)
				if b.Index >= depth && <-results != b.Index-depth {
					t.Errorf("depth %d: step %d got the result of another step", depth, b.Index)
				}
				r.host.Queue(func() {
					checkBatch(t, b)
					results <- b.Index
				})
			}
			for range depth {
				<-results
			}
			if s := r.feeder.Stats(); s.Steps != steps || s.Wait > 5*time.Second {
				t.Errorf("depth %d: %d steps waited %v, want %d and one long wait", depth, s.Steps, s.Wait, steps)
			}
			closeAll(t, r)
		})
	}
}

func TestFeederYieldsNoBatchIfCopyFails(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		soon, cancel := context.WithTimeout(t.Context(), time.Second/2)
		defer cancel()
		for _, c := range []struct {
			ctx  context.Context
			dev  pinned.Device
			want error
		}{
			{soon, slowCopyDevice{pinned.NewHost()}, context.DeadlineExceeded},
			{t.Context(), &faultyDevice{Host: pinned.NewHost(), method: "Wait", callsUntilFailure: 1}, stagetest.ErrInjected},
		} {
			f := pinned.NewFeeder(newTestSource(nil, 4), c.dev, pinned.FeederConfig{})
			var errs []error
			for _, err := range f.Epoch(c.ctx, 0, 0) {
				errs = append(errs, err)
			}
			if len(errs) != 1 || !errors.Is(errs[0], c.want) {
				t.Errorf("the loop got %v, want only %v", errs, c.want)
			}
			closeAll(t, f, c.dev)
		}
	})
}
