package pinned

import "fmt"

// QueueCopy queues f on the copy stream.
func (h *Host) QueueCopy(f func()) { h.copies.push(f) }

// SetLock replaces the function that locks memory.
func (h *Host) SetLock(lock func([]byte) error) { h.lock = lock }

// InUse returns the amount of allocated memory, or "" if there is none.
func (h *Host) InUse() string {
	h.mu.Lock()
	defer h.mu.Unlock()
	if len(h.allocations) == 0 {
		return ""
	}
	return fmt.Sprintf("%d pieces of memory", len(h.allocations))
}

// SizeClass exports sizeClass.
func SizeClass(n int) int { return sizeClass(n) }
