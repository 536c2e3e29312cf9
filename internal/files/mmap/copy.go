package mmap

import (
	"runtime"
	"sync"
)

// allocation is memory from Anonymous. It is freed when it becomes unreachable.
type allocation struct {
	bytes   []byte
	cleanup runtime.Cleanup
}

// spareAllocations has the memory of closed copies. New pages cost more than filling them.
var spareAllocations sync.Pool

// Copy returns a File with a copy of b, which must not be empty. The copy is outside the Go heap, so it
// doesn't let garbage grow. Its bytes are valid while the File is open and reachable.
func Copy(b []byte) (*File, error) {
	k, _ := spareAllocations.Get().(*allocation)
	if k != nil && (len(k.bytes) < len(b) || len(k.bytes) > 2*len(b)) {
		k.cleanup.Stop()
		_ = Free(k.bytes) // it fails only for memory that Anonymous hasn't returned
		k = nil
	}
	if k == nil {
		memory, err := Anonymous(len(b) + len(b)/32) // so that it fits the next, similar copy
		if err != nil {
			return nil, err
		}
		k = &allocation{bytes: memory}
		k.cleanup = runtime.AddCleanup(k, func(memory []byte) { _ = Free(memory) }, memory)
	}
	copy(k.bytes, b)
	return &File{bytes: k.bytes[:len(b):len(b)], copied: k}, nil
}
