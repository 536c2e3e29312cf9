// Package shm provides memory that processes on one machine share. The memory
// is a memfd, a file without a name, so nothing is left when the last process
// ends, even if it was killed.
//
// One process creates the memory and sends a ticket to the others, which open
// it through /proc/PID/fd. All must run as the same user and see each other's
// processes.
package shm

import (
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"unsafe"

	"golang.org/x/sys/unix"
)

// Memory is shared memory, mapped into this process.
type Memory struct {
	// Bytes is the memory, aligned to a huge page. Pages need no physical
	// memory until they are used or reserved.
	Bytes []byte

	mapping []byte // a huge page that begins with the ticket's Check, then Bytes
	file    *os.File
	ticket  ticket
}

// ticket tells another process how to open the shared memory.
type ticket struct {
	PID   int    // of the process that created it
	FD    int    // in that process
	Size  int    // of Bytes
	Check string // the beginning of the mapping, random
}

const (
	memfd = "shardfeed" // the name in /proc
	huge  = 2 << 20     // the size of a huge page in bytes
	// Truncated memory would crash the other processes.
	seals = unix.F_SEAL_GROW | unix.F_SEAL_SHRINK | unix.F_SEAL_SEAL
)

// Create returns zeroed memory of size bytes. ulimit -v and -f limit the size.
func Create(size int) (m *Memory, err error) {
	fd, err := unix.MemfdCreate(memfd, unix.MFD_CLOEXEC|unix.MFD_ALLOW_SEALING)
	if err != nil {
		return nil, fmt.Errorf("memfd_create: %w", err)
	}
	m = &Memory{file: os.NewFile(uintptr(fd), "memfd:"+memfd), ticket: ticket{os.Getpid(), fd, size, rand.Text()}}
	if err = m.file.Truncate(huge + int64(size)); err == nil {
		err = m.mmap()
	}
	if err == nil {
		_, err = unix.FcntlInt(uintptr(fd), unix.F_ADD_SEALS, seals)
	}
	if err != nil {
		return nil, errors.Join(err, m.Close(0, 0))
	}
	copy(m.mapping, m.ticket.Check)
	return m, nil
}

// Ticket returns the argument of Open for other processes. It is valid until
// CloseFile or Close.
func (m *Memory) Ticket() []byte {
	text, _ := json.Marshal(m.ticket) // cannot fail
	return text
}

// Open maps the memory that another process has created. The ticket may come
// from an attacker and name any file that this user can write. So Open opens
// the file for writing only after it has checked that it is the memory of this
// run: a sealed memfd of this user that begins with the ticket's Check.
func Open(text []byte) (m *Memory, err error) {
	m = new(Memory)
	if err := json.Unmarshal(text, &m.ticket); err != nil {
		return nil, fmt.Errorf("received an invalid shared memory handle %.100q from another rank; check that all ranks run the same program", text)
	}
	path := fmt.Sprintf("/proc/%d/fd/%d", m.ticket.PID, m.ticket.FD)
	// O_PATH has no effect on devices and does not block on pipes.
	found, err := os.OpenFile(path, unix.O_PATH, 0)
	if err != nil {
		return nil, fmt.Errorf("failed to open shared memory: %w; run all ranks as the same user in the same container", err)
	}
	defer found.Close()
	if err := m.check(found); err != nil {
		return nil, fmt.Errorf("cannot share memory with the other ranks because file %s is not this run's shared memory: %w; "+
			"run all ranks as the same user in the same container, on a rendezvous port that no other program uses",
			path, err)
	}
	if m.file, err = os.OpenFile(self(found), os.O_RDWR, 0); err != nil {
		return nil, fmt.Errorf("failed to open shared memory: %w", err)
	}
	if err := m.mmap(); err != nil {
		return nil, errors.Join(err, m.Close(0, 0))
	}
	return m, nil
}

// self returns a path to an open file, which works even if the file has no
// name.
func self(f *os.File) string { return fmt.Sprintf("/proc/self/fd/%d", f.Fd()) }

// check returns an error if found, opened with O_PATH, is not the memory that
// the ticket describes.
func (m *Memory) check(found *os.File) error {
	var info unix.Stat_t
	if err := unix.Fstat(int(found.Fd()), &info); err != nil {
		return err
	}
	name, err := os.Readlink(self(found))
	switch {
	case err != nil:
		return err
	case info.Mode&unix.S_IFMT != unix.S_IFREG || name != "/memfd:"+memfd+" (deleted)":
		return fmt.Errorf("expected a shardfeed shared memory file (memfd), but found %q", name)
	case int(info.Uid) != os.Geteuid():
		return fmt.Errorf("the shared memory file is owned by a different user (uid %d)", info.Uid)
	case m.ticket.Size < 0 || info.Size != huge+int64(m.ticket.Size):
		return fmt.Errorf("the shared memory file has the wrong size: got %d bytes, expected %d", info.Size, huge+int64(m.ticket.Size))
	}
	f, err := os.Open(self(found))
	if err != nil {
		return err
	}
	defer f.Close()
	if has, err := unix.FcntlInt(f.Fd(), unix.F_GET_SEALS, 0); err != nil || has&seals != seals { // newer kernels add F_SEAL_EXEC
		return fmt.Errorf("the shared memory file is unsafe to use because another process could resize it "+
			"(memfd seals: %#x, error reading the seals: %v)", has, err)
	}
	start := make([]byte, len(rand.Text()))
	if _, err := f.ReadAt(start, 0); err != nil || string(start) != m.ticket.Check {
		return errors.New("the shared memory belongs to a different run")
	}
	return nil
}

func (m *Memory) mmap() (err error) {
	size := huge + m.ticket.Size
	at, err := unix.MmapPtr(int(m.file.Fd()), 0, nil, uintptr(size), unix.PROT_READ|unix.PROT_WRITE, unix.MAP_SHARED|unix.MAP_NORESERVE)
	if err != nil {
		return fmt.Errorf("failed to map %d bytes of shared memory: %w; ulimit -v may be too low", size, err)
	}
	m.mapping = unsafe.Slice((*byte)(at), size)
	m.Bytes = m.mapping[huge:size:size]
	return nil
}

// Reserve allocates physical memory for the bytes i to j-1. Without it, a lack
// of memory would crash the process when it first uses them.
func (m *Memory) Reserve(i, j int) error {
	if i == j {
		return nil
	}
	pages := m.Bytes[i&^(os.Getpagesize()-1) : j]
	unix.Madvise(pages, unix.MADV_HUGEPAGE) // has an effect if shmem_enabled is "advise"
	err := unix.Madvise(pages, unix.MADV_POPULATE_WRITE)
	if err != nil && err != unix.EINVAL { // EINVAL: before Linux 5.14
		return fmt.Errorf("failed to allocate %d bytes of shared memory: %w", j-i, err)
	}
	return nil
}

// CloseFile closes the file. The mappings stay, but no further process can open
// the memory.
func (m *Memory) CloseFile() error {
	file := m.file
	m.file = nil
	return file.Close()
}

// Close unmaps the memory except for the bytes i to j-1. These become private
// to this process, with their content, and stay until it ends, so that pointers
// to them remain valid.
func (m *Memory) Close(i, j int) (err error) {
	if m.file != nil {
		err = m.CloseFile()
	}
	if m.mapping == nil {
		return err
	}
	page := os.Getpagesize()
	from, to := huge+i&^(page-1), huge+(j+page-1)&^(page-1)
	if i == j {
		from, to = len(m.mapping), len(m.mapping)
	}
	to = min(to, len(m.mapping))
	err = errors.Join(err, m.unmap(0, from), m.unmap(to, len(m.mapping)))
	var buf [huge]byte
	for ; from < to; from += len(buf) {
		part := m.mapping[from:min(from+len(buf), to)]
		copy(buf[:], part)
		at := unsafe.Pointer(unsafe.SliceData(part))
		if _, e := unix.MmapPtr(-1, 0, at, uintptr(len(part)), unix.PROT_READ|unix.PROT_WRITE, unix.MAP_PRIVATE|unix.MAP_ANONYMOUS|unix.MAP_FIXED); e != nil {
			return errors.Join(err, fmt.Errorf("failed to map %d bytes of private memory: %w", len(part), e))
		}
		copy(part, buf[:])
	}
	m.mapping, m.Bytes = nil, nil
	return err
}

func (m *Memory) unmap(from, to int) error {
	if from == to {
		return nil
	}
	return unix.MunmapPtr(unsafe.Pointer(&m.mapping[from]), uintptr(to-from))
}
