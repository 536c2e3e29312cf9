package cachedir

import (
	"fmt"

	"github.com/shardfeed/shardfeed/internal/files/disk"
)

// space is the state of the disk and of the cache on it.
type space struct {
	free, size int64 // of the disk; size is 0 if it is unknown
	used       int64 // by the cache
	reserved   int64 // by all accounts
}

// space measures the disk. The caller holds l.mu.
func (l *ledger) space() space {
	s := space{used: l.Used}
	s.free, s.size = DiskFree(l.root)
	for account := range l.records() {
		s.reserved += account.Reserved
	}
	return s
}

// keptFree returns how many bytes of the disk the cache leaves free. Without a limit, that is a tenth
// of the disk. With one, it is at most a hundredth. It is never more than half of the space that other
// programs leave.
func (s space) keptFree(limit int64) int64 {
	usual := s.size / 10
	if limit != 0 {
		usual = min(limit/10, s.size/100)
	}
	return min(usual, s.free/2+max(0, s.used)/2)
}

// surelyFit reports whether some claims fit the default budget, however large the cache is.
func (s space) surelyFit(claims []Claim) bool {
	room := s.free - s.size/10 - s.reserved
	for _, c := range claims {
		room -= c.Bytes
	}
	return room >= 0
}

// room returns how many bytes can be reserved under a limit. It may be negative.
func (s space) room(limit int64) int64 {
	room := s.free - s.keptFree(limit)
	if limit != 0 {
		room = min(room, limit-s.used)
	}
	return room - s.reserved
}

// Budget is how large a cache may become.
type Budget struct {
	Bytes   int64
	Reserve int64 // the bytes of the disk that stay free; 0 if the user has set Bytes
}

// String returns the budget for a message, with its cause.
func (b Budget) String() string {
	text := disk.FormatSize(max(0, b.Bytes))
	if b.Reserve == 0 {
		return text
	}
	return fmt.Sprintf("%s (after reserving %s of free disk space)", text, disk.FormatSize(b.Reserve))
}

// HasRoomFor reports whether some bytes fit into the budget, with a margin for estimates and for other data.
func (a *Account) HasRoomFor(bytes int64) bool {
	bytes += bytes / 64
	return bytes <= a.Budget(bytes).Bytes
}

// Budget returns how large the cache may become. The exact answer may need a count of the cache. To
// avoid that, it returns a lower bound if that reaches enough bytes.
func (a *Account) Budget(enough int64) Budget {
	l := a.ledger
	l.mu.Lock()
	defer l.mu.Unlock()
	if a.own.Limit != 0 {
		return Budget{Bytes: a.own.Limit}
	}
	if b := l.defaultBudget(); b.Bytes >= enough || l.Counted {
		return b
	}
	a.count()
	return l.defaultBudget()
}

// defaultBudget returns the budget without a limit. It is too small if the cache isn't counted.
func (l *ledger) defaultBudget() Budget {
	free, size := DiskFree(l.root)
	if !l.Counted {
		return DefaultBudget(free, size, 0)
	}
	return DefaultBudget(free, size, l.Used)
}

// DefaultBudget returns the budget without a limit. free and size are results of DiskFree, and used
// is the size of the cache.
func DefaultBudget(free, size, used int64) Budget {
	if size == 0 {
		return Budget{Bytes: free}
	}
	reserve := space{free: free, size: size, used: used}.keptFree(0)
	return Budget{Bytes: free + used - reserve, Reserve: reserve}
}
