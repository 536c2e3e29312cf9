package mmap

import (
	"bytes"
	"io"
	"runtime"
	"sync"
)

// allocation is a block of off-heap memory obtained from Anonymous. It is freed when the allocation becomes
// unreachable.
type allocation struct {
	bytes   []byte
	cleanup runtime.Cleanup
}

// allocationPool recycles the memory of closed Files that Fill created, because allocating new pages costs more than
// filling them.
var allocationPool sync.Pool

// Fill returns an in-memory File containing the output of write, which must not be empty. The bytes are stored
// outside the Go heap, so they do not raise the garbage collector's heap target. They are valid while the File is
// open and reachable.
//
// size is an estimate of the output's length. If it is too large, the excess memory is unused. If it is too small,
// the bytes are copied once more.
func Fill(size int, write func(io.Writer) error) (*File, error) {
	k, err := allocate(size)
	if err != nil {
		return nil, err
	}
	content := bytes.NewBuffer(k.bytes[:0:len(k.bytes)])
	if err := write(content); err != nil {
		allocationPool.Put(k)
		return nil, err
	}
	n := content.Len()
	if n > len(k.bytes) { // the buffer has moved to the heap
		k.free()
		if k, err = allocate(n); err != nil {
			return nil, err
		}
		copy(k.bytes, content.Bytes())
	}
	return &File{bytes: k.bytes[:n:n], alloc: k}, nil
}

// allocate returns at least size bytes of off-heap memory, reusing a pooled allocation if possible.
func allocate(size int) (*allocation, error) {
	if k, ok := allocationPool.Get().(*allocation); ok {
		if size <= len(k.bytes) && len(k.bytes) <= 2*size {
			return k, nil
		}
		k.free()
	}
	memory, err := Anonymous(size + size/32) // leave headroom, so that it can be reused for a similar size
	if err != nil {
		return nil, err
	}
	k := &allocation{bytes: memory}
	k.cleanup = runtime.AddCleanup(k, func(memory []byte) { _ = Free(memory) }, memory)
	return k, nil
}

func (k *allocation) free() {
	k.cleanup.Stop()
	_ = Free(k.bytes) // fails only for memory that did not come from Anonymous
}
