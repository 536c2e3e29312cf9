// Package memory compares large allocations with the memory that ulimit -v and the container leave to this process. Go
// cannot recover from a failed allocation, so code must ask before it allocates a size that a file chooses.
//
// The limits are known only on Linux.
package memory

import (
	"errors"
	"fmt"
	"math"
	"runtime"
	"runtime/debug"
	"runtime/metrics"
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

// allocating is held from a check until its allocation, so that two goroutines don't count on the same free memory.
var allocating sync.Mutex

// Reserve returns an error unless size bytes can be allocated now, and the heap can hold peak bytes in total. peak
// estimates the cost of the whole task, including the later copies of the allocation and what the task already holds.
//
// After a nil error, the caller must allocate without waiting for I/O, and then call done once.
func Reserve(size, peak int64) (done func(), err error) {
	if max(size, peak) < Large {
		return func() {}, nil
	}
	allocating.Lock()
	if compare(readLimits(readHeap()), size, peak) != nil {
		runtime.GC()
		if err := compare(readLimits(readHeap()), size, peak); err != nil {
			allocating.Unlock()
			return nil, err
		}
	}
	return allocating.Unlock, nil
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
