package cachedir

import (
	"fmt"

	"github.com/shardfeed/shardfeed/internal/files/disk"
)

// diskUsage is a snapshot of the space on the disk that holds the cache. All values are in bytes.
type diskUsage struct {
	free, size int64 // free and total disk space; size is 0 if unknown
	used       int64 // space used by the cache
	reserved   int64 // space reserved by all accounts
}

// diskUsage returns the current free, used and reserved disk space. The caller must hold l.mu.
func (l *ledger) diskUsage() diskUsage {
	s := diskUsage{used: l.Used}
	s.free, s.size = DiskFree(l.root)
	for account := range l.records() {
		s.reserved += account.Reserved
	}
	return s
}

// minFree returns the number of bytes that the cache must leave free on the disk. That is 10% of the disk if the
// cache size limit is 0 (unset), and at most 1% otherwise. It never exceeds half of the space not used by other
// programs.
func (s diskUsage) minFree(limit int64) int64 {
	usual := s.size / 10
	if limit != 0 {
		usual = min(limit/10, s.size/100)
	}
	return min(usual, s.free/2+max(0, s.used)/2)
}

// definitelyFits reports whether claims fit in the default budget regardless of the cache's current size.
func (s diskUsage) definitelyFits(claims []Claim) bool {
	available := s.free - s.size/10 - s.reserved
	for _, c := range claims {
		available -= c.Bytes
	}
	return available >= 0
}

// available returns the number of bytes that can still be reserved under the given cache size limit. It is negative
// if the cache is over budget.
func (s diskUsage) available(limit int64) int64 {
	available := s.free - s.minFree(limit)
	if limit != 0 {
		available = min(available, limit-s.used)
	}
	return available - s.reserved
}

// Budget is the maximum size of a cache.
type Budget struct {
	Bytes   int64
	Reserve int64 // disk space that is kept free, in bytes; 0 if the user set the limit
}

// String formats the budget for a message, and mentions any disk space that is kept free.
func (b Budget) String() string {
	text := disk.FormatSize(max(0, b.Bytes))
	if b.Reserve == 0 {
		return text
	}
	return fmt.Sprintf("%s (after reserving %s of free disk space)", text, disk.FormatSize(b.Reserve))
}

// HasSpaceFor reports whether the given number of bytes fits in the cache budget, with a margin for estimation errors
// and other data.
func (a *Account) HasSpaceFor(bytes int64) bool {
	bytes += bytes / 64
	return bytes <= a.Budget(bytes).Bytes
}

// Budget returns the maximum size of the cache. Computing it exactly may require a scan, so Budget returns a lower
// bound instead if that bound is at least neededBytes.
func (a *Account) Budget(neededBytes int64) Budget {
	l := a.ledger
	l.mu.Lock()
	defer l.mu.Unlock()
	if a.record.Limit != 0 {
		return Budget{Bytes: a.record.Limit}
	}
	if b := l.defaultBudget(); b.Bytes >= neededBytes || l.Counted {
		return b
	}
	a.rescan()
	return l.defaultBudget()
}

// defaultBudget returns the budget that applies when no cache size limit is set. It is an underestimate if the cache
// has not been scanned.
func (l *ledger) defaultBudget() Budget {
	free, size := DiskFree(l.root)
	if !l.Counted {
		return DefaultBudget(free, size, 0)
	}
	return DefaultBudget(free, size, l.Used)
}

// DefaultBudget returns the budget that applies when no cache size limit is set. free and size are the results of
// DiskFree, and used is the current size of the cache.
func DefaultBudget(free, size, used int64) Budget {
	if size == 0 {
		return Budget{Bytes: free}
	}
	reserve := diskUsage{free: free, size: size, used: used}.minFree(0)
	return Budget{Bytes: free + used - reserve, Reserve: reserve}
}
