package cuda_test

import (
	"context"
	"errors"
	"runtime"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/shardfeed/shardfeed/pinned/cuda"
)

// Do propagates an error, a panic or runtime.Goexit from the callback to its caller. The Device remains usable
// afterwards.
func TestDoPropagatesErrorsAndPanics(t *testing.T) {
	d := openGPUOrSkip(t)
	if err := errors.New("enough"); d.Do(func(*cuda.Thread) error { return err }) != err {
		t.Error("Do does not return the function's error")
	}
	func() {
		defer func() {
			if p := recover(); p != "enough" {
				t.Errorf("a panic of the function is %v", p)
			}
		}()
		d.Do(func(*cuda.Thread) error { panic("enough") })
	}()
	var all sync.WaitGroup
	for range 3 {
		all.Go(func() {
			d.Do(func(*cuda.Thread) error { runtime.Goexit(); return nil })
			t.Error("Do returns, though the function has ended its goroutine")
		})
	}
	all.Wait()
	// A new thread has taken over the CUDA context.
	if err := d.Sync(t.Context()); err != nil {
		t.Error(err)
	}
	if err := d.Close(); err != nil {
		t.Error(err)
	}
	if err := d.Do(func(*cuda.Thread) error { return nil }); err == nil {
		t.Error("Do works after Close")
	}
}

// Join makes one CUDA stream wait for an event that was recorded on another stream.
func TestJoinSynchronizesStreams(t *testing.T) {
	d := openGPUOrSkip(t)
	const n = 1 << 16
	m, err := d.Alloc(3 * n)
	if err != nil {
		t.Fatal(err)
	}
	b, err := d.AllocHost(n)
	if err != nil {
		t.Fatal(err)
	}
	var side cuda.Stream
	var end *cuda.Event
	err = d.Do(func(th *cuda.Thread) (err error) {
		if side, err = th.NewStream(); err != nil {
			return err
		}
		if side.Handle() == 0 || side.Handle() == th.Compute().Handle() {
			t.Error("a stream has no handle of its own")
		}
		errs := []error{th.Pause(th.Compute(), 20*time.Millisecond), th.Fill(th.Compute(), m.Addr, 7, n)}
		filled, err := th.Record(th.Compute())
		errs = append(errs, err, th.Join(side, filled), th.CopyOn(side, m.Addr+n, m.Addr, n), th.CopyOut(side, b, m.Addr+n))
		filled.Release()
		end, err = th.Record(side)
		return errors.Join(append(errs, err)...)
	})
	if err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithCancelCause(t.Context())
	gone := errors.New("gone")
	cancel(gone)
	if err := d.Wait(ctx, end); !errors.Is(err, gone) && err != nil {
		t.Errorf("Wait with a context that has ended: %v", err)
	}
	if err := d.Wait(t.Context(), end); err != nil {
		t.Fatal(err)
	}
	for i, x := range b {
		if x != 7 {
			t.Fatalf("byte %d is %d", i, x)
		}
	}
	done := false
	err = d.Do(func(th *cuda.Thread) (err error) {
		done, err = th.Done(end)
		end.Release()
		return errors.Join(err, th.CloseStream(side))
	})
	if err != nil || !done {
		t.Errorf("after Wait, Done returns %v, %v", done, err)
	}
	if err := d.Do(func(th *cuda.Thread) error { return th.CloseStream(side) }); err == nil {
		t.Error("a stream is closed twice")
	}
	if err := errors.Join(d.Free(m), d.FreeHost(b), d.Close()); err != nil {
		t.Error(err)
	}
}

const addPTX = `
.version 7.8
.target sm_75
.address_size 64
.visible .entry nothing(.param .u64 p) { ret; }
`

// Loading invalid PTX, looking up an unknown kernel, and closing the device while a module is loaded all return
// errors.
func TestModuleErrors(t *testing.T) {
	d := openGPUOrSkip(t)
	if err := d.Do(func(th *cuda.Thread) error {
		_, err := th.Load([]byte("no PTX"))
		return err
	}); err == nil {
		t.Error("Load accepted invalid PTX")
	}
	var m *cuda.Module
	err := d.Do(func(th *cuda.Thread) (err error) {
		m, err = th.Load([]byte(addPTX))
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	if err := d.Do(func(th *cuda.Thread) error {
		_, err := th.Kernel(m, "something")
		return err
	}); err == nil || !strings.Contains(err.Error(), "something") {
		t.Errorf("an unknown kernel: %v", err)
	}
	if err := d.Close(); err == nil || !strings.Contains(err.Error(), "and 1 modules") {
		t.Errorf("Close with a module loaded: %v", err)
	}
	if err := d.Close(); err != nil {
		t.Error(err)
	}
}

func TestDeviceInfo(t *testing.T) {
	d := openGPUOrSkip(t)
	i := d.Info()
	if i.Ordinal != 0 || i.Name == "" || !strings.HasPrefix(i.UUID, "GPU-") || i.Memory < 1<<20 || i.Major < 7 || i.Driver < 11080 {
		t.Errorf("Info() has missing or implausible fields: %+v", i)
	}
	if err := d.Close(); err != nil {
		t.Error(err)
	}
}
