package local

import (
	"os"
	"testing"
	"unsafe"

	"golang.org/x/sys/unix"

	"github.com/shardfeed/shardfeed/trainer/ranks/local/internal/shm"
)

// Two ranks that make the same allocations get the same offsets in their shared memory arenas, and can read each
// other's buffers.
func TestRanksCanReadEachOthersBuffers(t *testing.T) {
	mem, err := shm.Create(firstArenaOffset(2) + 2<<20)
	if err != nil {
		t.Fatal(err)
	}
	defer mem.Close(0, 0)
	other, err := shm.Open(mem.Ticket())
	if err != nil {
		t.Fatal(err)
	}
	defer other.Close(0, 0)
	ranks := [2]*sharedMemory{newSharedMemory(mem, 2, 0), newSharedMemory(other, 2, 1)}
	for _, n := range []int{3, 0, 17, 1000} {
		var vectors [2][]float32
		var offsets [2]uint64
		for rank, m := range ranks {
			v, err := m.arenas[rank].Alloc(n)
			if err != nil {
				t.Fatal(err)
			}
			for i := range v {
				v[i] = float32(10*i + rank)
			}
			offset, ok := m.arenas[rank].Offset(v)
			if !ok && n > 0 {
				t.Errorf("rank %d: Offset does not know memory that Alloc returned", rank)
			}
			if _, ok := ranks[1-rank].arenas[1-rank].Offset(v); ok && n > 0 {
				t.Errorf("rank %d: Offset accepts memory of the other rank", 1-rank)
			}
			vectors[rank], offsets[rank] = v, offset
		}
		if n == 0 {
			continue
		}
		if offsets[0] != offsets[1] || offsets[0]%64 != 0 {
			t.Errorf("%d values are at the offsets %d and %d", n, offsets[0], offsets[1])
		}
		for rank, m := range ranks {
			theirs := m.arenas[1-rank].At(offsets[rank], uint64(n))
			if theirs[n-1] != float32(10*(n-1)+1-rank) || vectors[rank][n-1] != float32(10*(n-1)+rank) {
				t.Errorf("rank %d reads %v, and has %v itself", rank, theirs[n-1], vectors[rank][n-1])
			}
		}
	}
}

// The memory that Alloc returns is already backed by physical pages.
func TestAllocPrefaultsPages(t *testing.T) {
	mem, err := shm.Create(firstArenaOffset(2) + 64<<20)
	if err != nil {
		t.Fatal(err)
	}
	defer mem.Close(0, 0)
	for rank, a := range newSharedMemory(mem, 2, 0).arenas {
		v, err := a.Alloc(4 << 20)
		if err != nil {
			t.Fatal(err)
		}
		resident := make([]byte, 4*len(v)/os.Getpagesize())
		_, _, errno := unix.Syscall(unix.SYS_MINCORE, uintptr(unsafe.Pointer(&v[0])), uintptr(4*len(v)), uintptr(unsafe.Pointer(&resident[0])))
		if errno != 0 {
			t.Fatal(errno)
		}
		for page, x := range resident {
			if x&1 == 0 && unix.Madvise(mem.Bytes[:1], unix.MADV_POPULATE_WRITE) != unix.EINVAL { // Linux before 5.14 returns EINVAL
				t.Fatalf("rank %d: page %d of %d is not resident", rank, page, len(resident))
			}
		}
	}
}
