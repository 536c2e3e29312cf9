package shm

import (
	"encoding/json"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"golang.org/x/sys/unix"
)

func createSharedMemory(t *testing.T, size int) *Memory {
	t.Helper()
	m, err := Create(size)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := m.Close(0, 0); err != nil {
			t.Error(err)
		}
	})
	return m
}

// A write through one mapping is visible through another, even after the file descriptor is closed. The shared memory
// cannot be resized.
func TestMappingsShareMemory(t *testing.T) {
	m := createSharedMemory(t, 1<<40)
	other, err := Open(m.Ticket())
	if err != nil {
		t.Fatal(err)
	}
	for _, size := range []int64{1, 1 << 50} {
		if err := unix.Ftruncate(int(other.file.Fd()), size); err != unix.EPERM {
			t.Errorf("truncating the memory returns %v, want %v", err, unix.EPERM)
		}
	}
	const at = 1<<39 + 12345
	if err := m.Reserve(at, at+100_000); err != nil {
		t.Error(err)
	}
	if err := m.CloseFile(); err != nil {
		t.Error(err)
	}
	if len(other.Bytes) != 1<<40 || other.Bytes[at] != 0 {
		t.Fatalf("the other mapping has %d bytes, and byte %d is %d, want 0", len(other.Bytes), at, other.Bytes[at])
	}
	m.Bytes[at] = 42
	if other.Bytes[at] != 42 {
		t.Error("a write to one mapping does not show in the other")
	}
	if err := other.Close(0, 0); err != nil {
		t.Error(err)
	}
	if m.Bytes[at] != 42 {
		t.Error("closing one mapping changes the memory")
	}
}

// If Open cannot find or verify the shared memory, its error explains the cause and suggests a fix.
func TestOpenErrors(t *testing.T) {
	m, strange := createSharedMemory(t, 1<<20), createSharedMemory(t, 1<<20)
	file, err := os.CreateTemp(t.TempDir(), "")
	if err != nil {
		t.Fatal(err)
	}
	defer file.Close()
	for _, test := range []struct {
		name   string
		ticket func(*ticket)
		says   string
	}{
		{"no such process", func(w *ticket) { w.PID = 1 << 30 }, "no such file"},
		{"no such file", func(w *ticket) { w.FD = 1 << 20 }, "no such file"},
		{"another file", func(w *ticket) { w.FD = int(file.Fd()) }, "is not this run's shared memory"},
		{"memory of another run", func(w *ticket) { w.FD = strange.ticket.FD }, "is not this run's shared memory"},
		{"another size", func(w *ticket) { w.Size /= 2 }, "is not this run's shared memory"},
	} {
		t.Run(test.name, func(t *testing.T) {
			w := m.ticket
			test.ticket(&w)
			text, _ := json.Marshal(w)
			if _, err := Open(text); err == nil || !strings.Contains(err.Error(), test.says) || !strings.Contains(err.Error(), "container") {
				t.Errorf("Open returns %v", err)
			}
		})
	}
	if _, err := Open([]byte("no ticket")); err == nil || !strings.Contains(err.Error(), "same program") {
		t.Errorf("Open of an invalid ticket returns %v", err)
	}
}

// A ticket identifies shared memory by pid and file descriptor. Open must reject, without blocking, a forged ticket
// that refers to a regular file, a pipe or an unsealed memfd.
func TestOpenRejectsForgedTicket(t *testing.T) {
	const size = 1 << 20
	secret := filepath.Join(t.TempDir(), "secret")
	if err := os.WriteFile(secret, make([]byte, hugePageSize+size), 0o400); err != nil {
		t.Fatal(err)
	}
	file, err := os.Open(secret)
	if err != nil {
		t.Fatal(err)
	}
	defer file.Close()
	read, write, err := os.Pipe()
	if err != nil {
		t.Fatal(err)
	}
	defer read.Close()
	defer write.Close()
	// This memfd looks like one from Create, but is unsealed, so its owner could truncate it.
	open, err := unix.MemfdCreate(memfdName, unix.MFD_CLOEXEC|unix.MFD_ALLOW_SEALING)
	if err != nil {
		t.Fatal(err)
	}
	defer unix.Close(open)
	if err := unix.Ftruncate(open, hugePageSize+size); err != nil {
		t.Fatal(err)
	}
	for name, fd := range map[string]int{"a file": int(file.Fd()), "a pipe": int(read.Fd()), "memory without seals": open} {
		for _, check := range []string{"", "\x00", strings.Repeat("\x00", 26)} {
			text, _ := json.Marshal(ticket{os.Getpid(), fd, size, check})
			if m, err := Open(text); err == nil || !strings.Contains(err.Error(), "is not this run's shared memory") {
				t.Errorf("Open of %s with Check %q returns %v", name, check, err)
				if err == nil {
					m.Close(0, 0)
				}
			}
		}
	}
}

func TestOpenRejectsMemoryOwnedByAnotherUser(t *testing.T) {
	if os.Geteuid() != 0 {
		t.Skip("only root can change the owner")
	}
	m := createSharedMemory(t, 1<<20)
	if err := m.file.Chown(65534, -1); err != nil {
		t.Fatal(err)
	}
	if _, err := Open(m.Ticket()); err == nil || !strings.Contains(err.Error(), "owned by a different user (uid 65534)") {
		t.Error(err)
	}
}

// After Close(from, to), the bytes in that range keep their contents but are no longer shared with other mappings.
func TestCloseKeepsPrivateCopyOfRange(t *testing.T) {
	const size, from, to = 64 << 20, 12345, 40<<20 + 5
	m := createSharedMemory(t, size)
	other, err := Open(m.Ticket())
	if err != nil {
		t.Fatal(err)
	}
	kept := other.Bytes[from:to]
	for i := 0; i < len(kept); i += 1000 {
		kept[i] = byte(i / 1000)
	}
	if err := other.Close(from, to); err != nil {
		t.Fatal(err)
	}
	for i := 0; i < len(kept); i += 1000 {
		if kept[i] != byte(i/1000) {
			t.Fatalf("byte %d is %d, want %d", i, kept[i], byte(i/1000))
		}
	}
	kept[0] = 42
	if m.Bytes[from] != 0 {
		t.Error("the kept bytes are still shared")
	}
}

func TestCreateFailsIfSizeIsTooLarge(t *testing.T) {
	if m, err := Create(1 << 60); err == nil {
		t.Errorf("Create returns %d bytes, want an error", len(m.Bytes))
	}
}
