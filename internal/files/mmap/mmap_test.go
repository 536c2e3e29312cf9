package mmap

import (
	"bytes"
	"os"
	"path/filepath"
	"regexp"
	"runtime"
	"strings"
	"sync/atomic"
	"testing"
	"unsafe"

	_ "github.com/shardfeed/shardfeed/internal/testsupport/testenv"
)

func TestMap(t *testing.T) {
	name := filepath.Join(t.TempDir(), "file")
	for _, content := range [][]byte{nil, []byte("x"), bytes.Repeat([]byte("0123456789"), 10_000)} {
		if err := os.WriteFile(name, content, 0o666); err != nil {
			t.Fatal(err)
		}
		f, err := os.Open(name)
		if err != nil {
			t.Fatal(err)
		}
		m, err := Map(f)
		if err != nil {
			t.Fatal(err)
		}
		if err := f.Close(); err != nil { // the mapping must outlive the file descriptor
			t.Fatal(err)
		}
		if !bytes.Equal(m.Bytes(), content) {
			t.Errorf("%d bytes were mapped as %d different ones", len(content), len(m.Bytes()))
		}
		for range 2 {
			if err := m.Close(); err != nil {
				t.Errorf("Close: %v", err)
			}
		}
		if m.Bytes() != nil {
			t.Error("Bytes returns bytes after Close")
		}
	}
}

func TestMapRejectsDirectoryAndClosedFile(t *testing.T) {
	dir, err := os.Open(t.TempDir())
	if err != nil {
		t.Fatal(err)
	}
	defer dir.Close()
	if _, err := Map(dir); err == nil || !strings.Contains(err.Error(), dir.Name()) {
		t.Errorf("mapping a directory: %v, want an error that names it", err)
	}
	if err := dir.Close(); err != nil {
		t.Fatal(err)
	}
	if _, err := Map(dir); err == nil {
		t.Error("a closed file was mapped")
	}
}

func TestAnonymousReturnsZeroedPageAlignedMemory(t *testing.T) {
	for _, n := range []int{1, 4096, 4097, hugePage, hugePage + 1} {
		b, err := Anonymous(n)
		if err != nil {
			t.Fatal(err)
		}
		if len(b) != n || bytes.Count(b, []byte{0}) != n {
			t.Errorf("Anonymous(%d) returns %d bytes, or not all are zero", n, len(b))
		}
		if at := uintptr(unsafe.Pointer(&b[0])); at%uintptr(os.Getpagesize()) != 0 {
			t.Errorf("%d bytes at %#x are not aligned to a page", n, at)
		}
		for i := range b {
			b[i] = byte(i)
		}
		if err := Lock(b); err != nil {
			if !regexp.MustCompile("RLIMIT_MEMLOCK|minimum working set|not supported on this platform").MatchString(err.Error()) {
				t.Errorf("the error of Lock doesn't name the reason: %v", err)
			}
			t.Log(err)
		}
		if b[n-1] != byte(n-1) {
			t.Error("Lock changed the memory")
		}
		if err := Free(b); err != nil {
			t.Error(err)
		}
	}
	for _, n := range []int{0, -1} {
		if _, err := Anonymous(n); err == nil {
			t.Errorf("Anonymous(%d) succeeds", n)
		}
	}
	if _, err := Anonymous(1 << 46); err == nil {
		t.Error("Anonymous allocates 64 TiB")
	}
}

// Calling ReadAhead or WillNeed on a mapped file does not change its contents, even for empty or unaligned ranges.
func TestMadviseDoesNotChangeContents(t *testing.T) {
	want := bytes.Repeat([]byte("0123456789"), 5000)
	name := filepath.Join(t.TempDir(), "file")
	if err := os.WriteFile(name, want, 0o666); err != nil {
		t.Fatal(err)
	}
	f, err := os.Open(name)
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	m, err := Map(f)
	if err != nil {
		t.Fatal(err)
	}
	defer m.Close()
	b := m.Bytes()
	ReadAhead(b, false)
	for _, part := range [][]byte{nil, b, b[:1], b[4095:4097], b[len(b)-1:]} {
		WillNeed(part)
	}
	ReadAhead(b, true)
	if !bytes.Equal(b, want) {
		t.Error("the content has changed")
	}
	if n := Memory(); n < 1<<20 {
		t.Errorf("Memory() = %d", n)
	}
}

func BenchmarkAnonymous(b *testing.B) {
	const n = 64 << 20
	b.SetBytes(n)
	for b.Loop() {
		m, err := Anonymous(n)
		if err != nil {
			b.Fatal(err)
		}
		if err := Free(m); err != nil {
			b.Fatal(err)
		}
	}
}

// WillNeed is safe to call on heap memory during garbage collection. If it created a pointer into an adjacent freed
// object, the garbage collector would crash the program.
func TestWillNeedIsSafeOnHeapMemory(t *testing.T) {
	all := make([][]byte, 2000)
	for i := range all {
		all[i] = bytes.Repeat([]byte{1}, 2200)
	}
	for i := range all {
		all[i] = all[i/4*4]
	}
	runtime.GC()
	var done atomic.Bool
	go func() {
		defer done.Store(true)
		for range 50 {
			runtime.GC()
		}
	}()
	for i := 0; !done.Load(); i = (i + 1) % len(all) {
		WillNeed(all[i])
		if all[i][0] != 1 {
			t.Fatal("advice has changed the memory")
		}
	}
}
