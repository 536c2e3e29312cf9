package pinned

import "fmt"

// QueueCopy queues f on the copy stream.
func (h *Host) QueueCopy(f func()) { h.copies.push(f) }

// SetLock replaces the function that page-locks memory, so that tests can make it fail.
func (h *Host) SetLock(lock func([]byte) error) { h.lock = lock }

// InUse describes the allocations that have not been freed, or returns "" if there are none.
func (h *Host) InUse() string {
	h.mu.Lock()
	defer h.mu.Unlock()
	if len(h.allocations) == 0 {
		return ""
	}
	return fmt.Sprintf("%d pieces of memory", len(h.allocations))
}

// SizeClass exports sizeClass for tests.
func SizeClass(n int) int { return sizeClass(n) }
