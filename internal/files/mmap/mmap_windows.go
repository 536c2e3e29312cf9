package mmap

import (
	"errors"
	"fmt"
	"os"
	"sync"
	"unsafe"

	"golang.org/x/sys/windows"
)

var (
	kernel32              = windows.NewLazySystemDLL("kernel32.dll")
	prefetchVirtualMemory = kernel32.NewProc("PrefetchVirtualMemory")
)

// mappedFiles holds a handle for each mapped file, keyed by the address of its mapping. Versions of Windows differ in
// whether a file that is only mapped can be deleted, but all of them refuse to delete one that os.Open has opened.
// The cache relies on that.
var mappedFiles sync.Map

func mapFile(f *os.File, size int) ([]byte, error) {
	var file windows.Handle
	self := windows.CurrentProcess()
	if err := windows.DuplicateHandle(self, windows.Handle(f.Fd()), self, &file, 0, false, windows.DUPLICATE_SAME_ACCESS); err != nil {
		return nil, err
	}
	section, err := windows.CreateFileMapping(file, nil, windows.PAGE_READONLY, 0, 0, nil)
	if err != nil {
		return nil, errors.Join(err, windows.CloseHandle(file))
	}
	defer windows.CloseHandle(section) // the view keeps the section alive
	address, err := windows.MapViewOfFile(section, windows.FILE_MAP_READ, 0, 0, uintptr(size))
	if err != nil {
		return nil, errors.Join(err, windows.CloseHandle(file))
	}
	mappedFiles.Store(address, file)
	return bytesAt(address, size), nil
}

func unmapFile(b []byte) error {
	file, _ := mappedFiles.LoadAndDelete(Address(b)) // before another mapping can get the address
	return errors.Join(windows.UnmapViewOfFile(Address(b)), windows.CloseHandle(file.(windows.Handle)))
}

// bytesAt returns the n bytes at address, which is outside the Go heap.
func bytesAt(address uintptr, n int) []byte {
	return unsafe.Slice((*byte)(unsafe.Add(nil, address)), n)
}

const (
	willNeed = iota
	normal
	random
)

// advise starts prefetching b if advice is willNeed. Windows has no setting for the read-ahead of a mapping.
func advise(b []byte, advice int) {
	if advice != willNeed || len(b) == 0 || prefetchVirtualMemory.Find() != nil {
		return
	}
	entry := struct{ address, size uintptr }{Address(b), uintptr(len(b))} // WIN32_MEMORY_RANGE_ENTRY
	_, _, _ = prefetchVirtualMemory.Call(uintptr(windows.CurrentProcess()), 1, uintptr(unsafe.Pointer(&entry)), 0)
}

func anonymous(n int) ([]byte, error) {
	address, err := windows.VirtualAlloc(0, uintptr(n), windows.MEM_RESERVE|windows.MEM_COMMIT, windows.PAGE_READWRITE)
	if err != nil {
		return nil, err
	}
	return bytesAt(address, n), nil
}

// workingSetMu serializes changes to the size of the process's working set.
var workingSetMu sync.Mutex

// lock locks b, and enlarges the process's minimum working set if necessary. That size limits the locked memory, and is
// only 200 KiB by default. It is not reduced when b is freed, so later calls reuse the space.
func lock(b []byte) error {
	if len(b) == 0 {
		return nil
	}
	workingSetMu.Lock()
	defer workingSetMu.Unlock()
	if windows.VirtualLock(Address(b), uintptr(len(b))) == nil {
		return nil
	}
	var minimum, maximum uintptr
	var flags uint32
	self := windows.CurrentProcess()
	windows.GetProcessWorkingSetSizeEx(self, &minimum, &maximum, &flags)
	extra := uintptr(len(b)) + 1<<20 // Windows keeps a part of the working set for its own use
	err := windows.SetProcessWorkingSetSizeEx(self, minimum+extra, maximum+extra, flags)
	if err == nil {
		if err = windows.VirtualLock(Address(b), uintptr(len(b))); err == nil {
			return nil
		}
		err = errors.Join(err, windows.SetProcessWorkingSetSizeEx(self, minimum, maximum, flags))
	}
	return fmt.Errorf("%w: locked memory is limited to the process's minimum working set of %d bytes, and enlarging it failed; "+
		`free some memory, or grant the user the right "Increase a process working set"`, err, minimum)
}

func free(b []byte) error { return windows.VirtualFree(Address(b), 0, windows.MEM_RELEASE) }
