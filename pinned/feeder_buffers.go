package pinned

import (
	"context"
	"errors"
	"fmt"
	"slices"
)

// deviceBuffers holds the device memory of a Feeder: a few buffers, each for one batch.
//
// The device has two streams (work queues), one for copies and one for compute. Queued compute may still be
// reading a buffer, so awaitCompute must be called before the buffer is freed.
type deviceBuffers struct {
	dev Device
	mem []Mem // each has Len 0 until its first use; free removes the entries
}

// count returns the number of buffers, including those that are not allocated yet.
func (b *deviceBuffers) count() int { return len(b.mem) }

// get returns the first size bytes of device buffer i, allocating or growing the buffer if necessary.
func (b *deviceBuffers) get(i, size int) (Mem, error) {
	// Even an empty batch gets 1 byte, because Len 0 means unallocated.
	if needed := max(1, size); b.mem[i].Len < needed {
		if err := b.reallocate(i, needed); err != nil {
			return Mem{}, err
		}
	}
	return b.mem[i].Slice(0, size), nil
}

// reallocate replaces the i-th buffer with one of at least the given size.
func (b *deviceBuffers) reallocate(i, size int) error {
	if old := b.mem[i]; old.Len > 0 {
		if err := b.awaitCompute(); err != nil {
			return err
		}
		if err := b.dev.Free(old); err != nil {
			return err
		}
		b.mem[i] = Mem{}
		size += size / 8 // batches vary in size, so add headroom to make reallocations rare
	}
	m, err := b.dev.Alloc(size)
	if err != nil {
		return err
	}
	b.mem[i] = m
	return nil
}

// awaitCompute blocks until all work queued on the device's compute stream has finished, so that the buffers can be
// freed safely.
func (b *deviceBuffers) awaitCompute() error {
	// The wait uses an empty copy, which needs an allocated buffer as its destination. Any buffer will do.
	allocated := slices.IndexFunc(b.mem, func(m Mem) bool { return m.Len > 0 })
	if allocated < 0 {
		return nil // nothing was copied yet
	}
	if err := b.dev.DelayCopies(); err != nil {
		return fmt.Errorf("failed to synchronize data transfers with computation on the device: %w", err)
	}
	// Copies now wait for the compute stream, so an empty copy finishes when that stream does.
	fence, err := b.dev.Copy(b.mem[allocated], nil)
	if err == nil {
		err = fence.Wait(context.Background())
	}
	if err != nil {
		return fmt.Errorf("failed to wait for the compute stream: %w", err)
	}
	return nil
}

// free frees the buffers. It keeps those that the device fails to free, so that a later call can try again.
func (b *deviceBuffers) free() error {
	var errs []error
	b.mem = slices.DeleteFunc(b.mem, func(m Mem) bool {
		if m.Len == 0 {
			return true
		}
		err := b.dev.Free(m)
		if err != nil {
			errs = append(errs, fmt.Errorf("pinned: failed to free a buffer of %d bytes: %w", m.Len, err))
		}
		return err == nil
	})
	return errors.Join(errs...)
}
