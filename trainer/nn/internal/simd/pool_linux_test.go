package simd

import (
	"math/rand/v2"
	"os"
	"syscall"
	"testing"
	"unsafe"
)

// The assembly reads beyond the lines that it pools, but never beyond its input. Here, that would crash.
func TestPoolingReadsOnlyItsInput(t *testing.T) {
	const size = 1 << 16 // a multiple of the page size
	page := os.Getpagesize()
	memory, err := syscall.Mmap(-1, 0, page+size+page, syscall.PROT_NONE, syscall.MAP_ANON|syscall.MAP_PRIVATE)
	if err != nil {
		t.Fatal(err)
	}
	defer syscall.Munmap(memory)
	if err := syscall.Mprotect(memory[page:][:size], syscall.PROT_READ); err != nil {
		t.Fatal(err)
	}
	zeros := unsafe.Slice((*float32)(unsafe.Pointer(&memory[page])), size/4)
	forEachImplementation(t, func(r *rand.Rand) {
		p, planes := randomPooling(r), 1+r.IntN(3)
		n := planes * p.Height * p.Width
		for _, x := range [][]float32{zeros[:n], zeros[len(zeros)-n:]} {
			want, _ := slowMaxima(p, x)
			got := randomFloats(r, len(want))
			p.Maxima(got, nil, x)
			checkEqual(t, "Maxima", got, want)
		}
	})
}
