//go:build unix

package shm

import (
	"os"
	"strings"
	"testing"

	"github.com/shardfeed/shardfeed/internal/testsupport/needs"
	_ "github.com/shardfeed/shardfeed/internal/testsupport/testenv"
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

// A write through one mapping is visible through another, even after Unlink.
func TestMappingsShareMemory(t *testing.T) {
	m := createSharedMemory(t, 1<<36)
	other, err := Open(m.Ticket())
	if err != nil {
		t.Fatal(err)
	}
	const at = 1<<35 + 12345
	if err := m.Reserve(at, at+100_000); err != nil {
		t.Error(err)
	}
	if err := m.Unlink(); err != nil {
		t.Error(err)
	}
	if len(other.Bytes) != 1<<36 || other.Bytes[at] != 0 {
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

func TestPortableMode(t *testing.T) {
	needs.PassInPortableMode(t, "TestMappingsShareMemory", "TestCloseKeepsPrivateCopyOfRange", "TestCreateFailsIfSizeIsTooLarge")
}
