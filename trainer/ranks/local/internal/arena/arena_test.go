package arena

import (
	"errors"
	"slices"
	"strings"
	"testing"
	"unsafe"

	_ "github.com/shardfeed/shardfeed/internal/testsupport/testenv"
)

// newMappedPair returns two views of the same 1 MiB arena: one for the rank that owns it, and one for a peer.
func newMappedPair() (owner, peer *Mapped) {
	heap, _ := new(Heap).Alloc(1 << 18)
	mem := unsafe.Slice((*byte)(unsafe.Pointer(&heap[0])), 4*len(heap))
	return NewMapped(mem, func(i, j int) error { return nil }), NewMapped(mem, nil)
}

func TestAllocationIsAddressableByOffset(t *testing.T) {
	heap := new(Heap)
	own, others := newMappedPair()
	for name, a := range map[string][2]Arena{"heap": {heap, heap}, "mapped": {own, others}} {
		t.Run(name, func(t *testing.T) {
			for k, n := range []int{3, 0, 17, 1000} {
				v, err := a[0].Alloc(n)
				if err != nil {
					t.Fatal(err)
				}
				if n == 0 {
					continue
				}
				if address(v)%64 != 0 {
					t.Errorf("%d values are at %#x, which is not aligned to 64 bytes", n, address(v))
				}
				for i := range v {
					if v[i] != 0 {
						t.Fatalf("new memory contains %v", v[i])
					}
					v[i] = float32(1000*k + i)
				}
				part := v[n/2 : n-1]
				offset, ok := a[0].Offset(part)
				if !ok {
					t.Fatal("Offset does not know memory that Alloc returned")
				}
				if got := a[1].At(offset, uint64(len(part))); !slices.Equal(got, part) {
					t.Errorf("At(%d) returns %v, want %v", offset, got, part)
				}
			}
			if _, ok := a[0].Offset(make([]float32, 10)); ok {
				t.Error("Offset accepts foreign memory")
			}
		})
	}
	if _, ok := own.Offset(own.At(uint64(own.used), 1)); ok {
		t.Error("Offset accepts memory that is not allocated yet")
	}
	last := own.At(uint64(own.used)-64, 17)
	if _, ok := own.Offset(last); ok {
		t.Error("Offset accepts memory of which only a part is allocated")
	}
}

func TestAllocFailsBeyondCapacity(t *testing.T) {
	m, _ := newMappedPair()
	for range 4 {
		if _, err := m.Alloc(1 << 16); err != nil {
			t.Fatal(err)
		}
	}
	if _, err := m.Alloc(0); err != nil {
		t.Error(err)
	}
	if _, err := m.Alloc(1); err == nil || !strings.Contains(err.Error(), "only 0 of its 1048576 bytes") {
		t.Errorf("Alloc on a full arena returns %v", err)
	}
	if _, err := new(Heap).Alloc(MaxBytes/4 + 1); err == nil {
		t.Error("Alloc of more than MaxBytes succeeds")
	}
}

// If reserving memory fails, Alloc returns that error and consumes no space in the arena.
func TestAllocReturnsReserveError(t *testing.T) {
	m, _ := newMappedPair()
	none := errors.New("no memory")
	m.reserve = func(i, j int) error {
		if i != 0 || j != 400 {
			t.Errorf("reserve gets %d, %d, want 0, 400", i, j)
		}
		return none
	}
	for range 2 {
		if _, err := m.Alloc(100); err != none {
			t.Errorf("Alloc returns %v, want %v", err, none)
		}
	}
}
