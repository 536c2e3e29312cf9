package batch

import "testing"

// The default allocator returns memory aligned to Align bytes. The test tries many sizes, because Go's allocator
// happens to align certain sizes anyway.
func TestHeapAllocatorAlignment(t *testing.T) {
	for n := range 2000 {
		slab, err := heap{}.Get(n)
		if err != nil || len(slab) != n {
			t.Fatalf("%d bytes, error %v, want %d", len(slab), err, n)
		}
		if address(slab)%Align != 0 {
			t.Fatalf("%d bytes at %#x are not aligned to %d", n, address(slab), Align)
		}
	}
}

func TestHeapAllocatorReusesMemory(t *testing.T) {
	const n = 1 << 20
	allocated := testing.Benchmark(func(b *testing.B) {
		b.ReportAllocs()
		for b.Loop() {
			slab, _ := heap{}.Get(n)
			heap{}.Put(slab)
		}
	}).AllocedBytesPerOp()
	if allocated > n/2 { // sync.Pool randomly drops items under the race detector
		t.Errorf("%d bytes are allocated for each slab of %d", allocated, n)
	}
}
