// Package shm provides memory that is shared between processes on one machine. It is backed by a memfd (an anonymous
// file), so nothing is left behind when the last process exits, even if it is killed.
//
// One process creates the memory and sends a ticket (a serialized handle) to the other processes, which open the
// memfd through /proc/PID/fd. All of them must run as the same user and be able to see each other in /proc.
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

// Memory is a shared memory region that is mapped into this process.
type Memory struct {
	// Bytes is the usable region, aligned to a huge page. Its pages consume no physical memory until they are used or
	// reserved.
	Bytes []byte

	mapping []byte // the whole mapping: one huge page that starts with ticket.Check, followed by Bytes
	file    *os.File
	ticket  ticket
}

// ticket contains the information that another process needs to open the shared memory.
type ticket struct {
	PID   int    // ID of the process that created the memfd
	FD    int    // file descriptor of the memfd in that process
	Size  int    // length of Memory.Bytes
	Check string // random token that is also stored at the start of the mapping
}

const (
	memfdName    = "shardfeed" // the file's name as shown in /proc
	hugePageSize = 2 << 20     // in bytes
	// seals prevents resizing, because truncating the file would crash the other processes.
	seals = unix.F_SEAL_GROW | unix.F_SEAL_SHRINK | unix.F_SEAL_SEAL
)

// Create returns size bytes of zeroed shared memory. The size is subject to ulimit -v and ulimit -f.
func Create(size int) (m *Memory, err error) {
	fd, err := unix.MemfdCreate(memfdName, unix.MFD_CLOEXEC|unix.MFD_ALLOW_SEALING)
	if err != nil {
		return nil, fmt.Errorf("memfd_create: %w", err)
	}
	m = &Memory{file: os.NewFile(uintptr(fd), "memfd:"+memfdName), ticket: ticket{os.Getpid(), fd, size, rand.Text()}}
	if err = m.file.Truncate(hugePageSize + int64(size)); err == nil {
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

// Ticket returns a serialized handle that other processes can pass to Open. It is valid until CloseFile or Close is
// called.
func (m *Memory) Ticket() []byte {
	text, _ := json.Marshal(m.ticket) // cannot fail
	return text
}

// Open maps shared memory created by another process, given the result of its Ticket method. The ticket is untrusted
// and could refer to any file that this user can write. Before opening the file for writing, Open therefore verifies
// that it is a sealed memfd, is owned by this user, and starts with the ticket's random token.
func Open(encodedTicket []byte) (m *Memory, err error) {
	m = new(Memory)
	if err := json.Unmarshal(encodedTicket, &m.ticket); err != nil {
		return nil, fmt.Errorf("received an invalid shared memory handle %.100q from another rank; check that all ranks run the same program", encodedTicket)
	}
	path := fmt.Sprintf("/proc/%d/fd/%d", m.ticket.PID, m.ticket.FD)
	// Opening with O_PATH has no side effects on devices and does not block on pipes.
	found, err := os.OpenFile(path, unix.O_PATH, 0)
	if err != nil {
		return nil, fmt.Errorf("failed to open shared memory: %w; run all ranks as the same user in the same container", err)
	}
	defer found.Close()
	if err := m.verifyFile(found); err != nil {
		return nil, fmt.Errorf("cannot share memory with the other ranks because file %s is not this run's shared memory: %w; "+
			"run all ranks as the same user in the same container, on a rendezvous port that no other program uses",
			path, err)
	}
	if m.file, err = os.OpenFile(procFDPath(found), os.O_RDWR, 0); err != nil {
		return nil, fmt.Errorf("failed to open shared memory: %w", err)
	}
	if err := m.mmap(); err != nil {
		return nil, errors.Join(err, m.Close(0, 0))
	}
	return m, nil
}

// procFDPath returns the /proc/self/fd path of f, through which even an anonymous file can be reopened.
func procFDPath(f *os.File) string { return fmt.Sprintf("/proc/self/fd/%d", f.Fd()) }

// verifyFile returns an error unless file, which was opened with O_PATH, is the memfd that m.ticket describes.
func (m *Memory) verifyFile(file *os.File) error {
	var info unix.Stat_t
	if err := unix.Fstat(int(file.Fd()), &info); err != nil {
		return err
	}
	name, err := os.Readlink(procFDPath(file))
	switch {
	case err != nil:
		return err
	case info.Mode&unix.S_IFMT != unix.S_IFREG || name != "/memfd:"+memfdName+" (deleted)":
		return fmt.Errorf("expected a shardfeed shared memory file (memfd), but found %q", name)
	case int(info.Uid) != os.Geteuid():
		return fmt.Errorf("the shared memory file is owned by a different user (uid %d)", info.Uid)
	case m.ticket.Size < 0 || info.Size != hugePageSize+int64(m.ticket.Size):
		return fmt.Errorf("the shared memory file has the wrong size: got %d bytes, expected %d", info.Size, hugePageSize+int64(m.ticket.Size))
	}
	f, err := os.Open(procFDPath(file))
	if err != nil {
		return err
	}
	defer f.Close()
	if actualSeals, err := unix.FcntlInt(f.Fd(), unix.F_GET_SEALS, 0); err != nil || actualSeals&seals != seals { // newer kernels add F_SEAL_EXEC
		return fmt.Errorf("the shared memory file is unsafe to use because another process could resize it "+
			"(memfd seals: %#x, error reading the seals: %v)", actualSeals, err)
	}
	start := make([]byte, len(rand.Text()))
	if _, err := f.ReadAt(start, 0); err != nil || string(start) != m.ticket.Check {
		return errors.New("the shared memory belongs to a different run")
	}
	return nil
}

func (m *Memory) mmap() (err error) {
	size := hugePageSize + m.ticket.Size
	at, err := unix.MmapPtr(int(m.file.Fd()), 0, nil, uintptr(size), unix.PROT_READ|unix.PROT_WRITE, unix.MAP_SHARED|unix.MAP_NORESERVE)
	if err != nil {
		return fmt.Errorf("failed to map %d bytes of shared memory: %w; ulimit -v may be too low", size, err)
	}
	m.mapping = unsafe.Slice((*byte)(at), size)
	m.Bytes = m.mapping[hugePageSize:size:size]
	return nil
}

// Reserve allocates physical memory for m.Bytes[i:j]. Without this, running out of memory would crash the process
// when it first accesses those bytes.
func (m *Memory) Reserve(i, j int) error {
	if i == j {
		return nil
	}
	pages := m.Bytes[i&^(os.Getpagesize()-1) : j]
	unix.Madvise(pages, unix.MADV_HUGEPAGE) // has an effect if shmem_enabled is "advise"
	err := unix.Madvise(pages, unix.MADV_POPULATE_WRITE)
	if err != nil && err != unix.EINVAL { // Linux before 5.14 returns EINVAL
		return fmt.Errorf("failed to allocate %d bytes of shared memory: %w", j-i, err)
	}
	return nil
}

// CloseFile closes the memfd. Existing mappings remain valid, but no more processes can open the memory through it.
func (m *Memory) CloseFile() error {
	file := m.file
	m.file = nil
	return file.Close()
}

// Close unmaps the memory except for m.Bytes[i:j]. That range is replaced with a private copy at the same address, so
// that pointers into it remain valid until the process exits.
func (m *Memory) Close(i, j int) (err error) {
	if m.file != nil {
		err = m.CloseFile()
	}
	if m.mapping == nil {
		return err
	}
	page := os.Getpagesize()
	from, to := hugePageSize+i&^(page-1), hugePageSize+(j+page-1)&^(page-1)
	if i == j {
		from, to = len(m.mapping), len(m.mapping)
	}
	to = min(to, len(m.mapping))
	err = errors.Join(err, m.unmap(0, from), m.unmap(to, len(m.mapping)))
	var buf [hugePageSize]byte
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
