// Package memory compares large allocations with the memory that ulimit -v and the container leave to this process. Go
// cannot recover from a failed allocation, so code must ask before it allocates a size that a file chooses.
//
// The limits are known only on Linux.
package memory

import (
	"errors"
	"fmt"
	"math"
	"reflect"
	"runtime"
	"runtime/debug"
	"runtime/metrics"
	"slices"
	"sync"
	"syscall"
)

// Large is the smallest cost in bytes that [Reserve] checks.
const Large = 16 << 20

// ErrInsufficient matches the errors of [Reserve]. Such an error says nothing about the data, so it must never cause a
// row or file to be skipped.
var ErrInsufficient = errors.New("not enough memory")

// insufficientError reports that a limit leaves less memory than is needed.
type insufficientError struct {
	needed, left int64
	limit        limit
}

func (e *insufficientError) Error() string {
	return fmt.Sprintf("about %d MiB of memory is needed, but %s of %d MiB leaves only %d MiB; raise that limit",
		(e.needed+1<<20-1)>>20, e.limit.name, e.limit.total>>20, max(0, e.left)>>20)
}

// Unwrap includes ENOMEM, so that package fault attributes the error to the machine.
func (e *insufficientError) Unwrap() []error { return []error{ErrInsufficient, syscall.ENOMEM} }

// limit describes the current state of one limit. All sizes are in bytes.
type limit struct {
	name       string
	total      int64
	free       int64 // the size of the largest allocation that is expected to succeed
	capacity   int64 // the size that Go's heap can reach, including what it holds now
	heapTarget int64 // the heap size above which garbage should be collected early
}

// heap describes the memory of Go's runtime, in bytes.
type heap struct {
	used int64
	idle int64 // address space that the runtime keeps for later allocations
}

func readHeap() heap {
	samples := []metrics.Sample{
		{Name: "/memory/classes/total:bytes"}, {Name: "/memory/classes/heap/free:bytes"}, {Name: "/memory/classes/heap/released:bytes"},
	}
	metrics.Read(samples)
	idle := int64(samples[1].Value.Uint64() + samples[2].Value.Uint64())
	return heap{used: int64(samples[0].Value.Uint64()) - idle, idle: idle}
}

// promised counts the bytes that Reserve has granted and that may not be allocated yet, so that two goroutines don't
// count on the same free memory.
var promised = struct {
	bytes int64
	*sync.Cond
}{Cond: sync.NewCond(new(sync.Mutex))}

// Reserve returns an error unless size bytes can be allocated now, and the heap can hold peak bytes in total. peak
// estimates the cost of the whole task, including the later copies of the allocation and what the task already holds.
//
// After a nil error, the caller must allocate without waiting for I/O or reserving more, and then call done once.
// Reserve waits for those calls only if the memory is too small for all reservations together.
func Reserve(size, peak int64) (done func(), err error) {
	if max(size, peak) < Large {
		return func() {}, nil
	}
	promised.L.Lock()
	defer promised.L.Unlock()
	for collections := 0; ; {
		err := compare(readLimits(readHeap()), size+promised.bytes, peak)
		switch {
		case err == nil:
			promised.bytes += size
			return func() { release(size) }, nil
		case promised.bytes > 0:
			promised.Wait()
		case collections < 2: // the buffers in a sync.Pool survive one collection
			runtime.GC()
			collections++
		default:
			return nil, err
		}
	}
}

func release(size int64) {
	promised.L.Lock()
	defer promised.L.Unlock()
	promised.bytes -= size
	promised.Broadcast()
}

// maxCopies is the most copies of a row that were measured on its way from a file to a shard or to Python.
const maxCopies = 8

// Grow is like slices.Grow, but returns s and an error if a [Large] allocation would not fit. Use it for the buffers
// that hold a copy of a row. Each step of reading then fails only if its own copy doesn't fit.
func Grow[S ~[]E, E any](s S, n int) (S, error) {
	if n <= cap(s)-len(s) {
		return s, nil
	}
	return reallocate(s, n)
}

func reallocate[S ~[]E, E any](s S, n int) (S, error) {
	const slack = 1 << 20 // so that small values after a large one don't cause another copy
	width := int(reflect.TypeFor[E]().Size())
	if isSmall := (len(s)+n)*width < Large; isSmall && cap(s) == 0 {
		return make(S, 0, n), nil // unlike slices.Grow, make doesn't touch new pages
	} else if isSmall {
		return slices.Grow(s, n), nil
	}
	capacity := max(len(s)+n+slack/width, cap(s)+cap(s)/4)
	done, err := Reserve(int64(capacity*width), 0)
	if err != nil {
		return s, fmt.Errorf("%w, by up to %d MiB if later steps copy the data", err, maxCopies*capacity*width>>20)
	}
	defer done()
	return append(make(S, 0, capacity), s...), nil
}

// Append is like append, but returns s and an error if [Grow] fails.
func Append[S ~[]E, E any](s S, values ...E) (S, error) {
	s, err := Grow(s, len(values))
	if err != nil {
		return s, err
	}
	return append(s, values...), nil
}

// Check is like [Reserve], for memory that other code allocates later.
func Check(size, peak int64) error {
	done, err := Reserve(size, peak)
	if err == nil {
		done()
	}
	return err
}

func compare(limits []limit, size, peak int64) error {
	for _, l := range limits {
		if peak > l.capacity {
			return &insufficientError{peak, l.capacity, l}
		}
		if size > l.free {
			return &insufficientError{size, l.free, l}
		}
	}
	return nil
}

// LimitGarbage makes the garbage collector run before the heap outgrows the limits, unless GOMEMLIMIT is set. It affects
// the whole process, so only a command may call it.
func LimitGarbage() {
	if debug.SetMemoryLimit(-1) != math.MaxInt64 {
		return
	}
	target := int64(math.MaxInt64)
	for _, l := range readLimits(readHeap()) {
		target = min(target, l.heapTarget)
	}
	debug.SetMemoryLimit(target)
}
