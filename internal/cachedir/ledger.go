package cachedir

import (
	"bytes"
	"encoding/binary"
	"io"
	"os"
	"slices"
	"time"
)

const (
	ledgerName  = ".shardfeed-budget"
	ledgerMagic = "shardfeed budget 1\n"
	maxSlots    = 1 << 16
)

// ledger is the file in which the accounts of a cache share its budget. It has the totals, and
// then a slot for each account. The last account removes it.
//
// Locks on its bytes say what must end with a killed process: byte 0 guards the content, byte 1+i
// means that slot i is in use, and the byte at the key of a chunk means that the chunk is claimed.
type ledger struct {
	name string
	file *os.File // nil if it can't be shared, as in a read-only cache
	at   int      // the number of this account's slot

	totals
	own    slot
	others []slot
	stuck  bool // whether the last wait for byte 0 timed out
}

type totals struct {
	Used    int64 // bytes in the cache
	Added   int64 // the sum of all that was added to Used
	Counted bool  // whether Used is known
}

// slot describes an account.
type slot struct {
	Entry    int64 // the key of its entry
	Limit    int64
	Reserved int64 // bytes of the chunks that it is decoding
	Held     int64 // bytes that it has pinned, and gives up on demand
	Whole    int64 // the size of its table, if that has all chunks open without pins

	Want    int64 // bytes that it was refused
	Urgency Urgency
	Since   int64 // when its reader began to wait, in nanoseconds
}

// before reports whether s's reader has waited longer than other's.
func (s slot) before(other slot) bool {
	return s.Since != 0 && (other.Since == 0 || s.Since < other.Since)
}

// withdraw ends the demand for room.
func (s *slot) withdraw() {
	s.Want = 0
	s.Urgency = Idle
	s.Since = 0
}

// update calls f with the current content, and stores the totals and this account's slot.
func (l *ledger) update(f func()) {
	l.lock()
	f()
	if l.file != nil {
		head, _ := binary.Append([]byte(ledgerMagic), binary.LittleEndian, l.totals)
		own, _ := binary.Append(nil, binary.LittleEndian, l.own)
		// If the disk is full, its free space stops the others.
		_, _ = l.file.WriteAt(head, 0)
		_, _ = l.file.WriteAt(own, int64(len(head)+l.at*len(own)))
		lockByte(l.file, 0, unlocked)
	}
}

// lock locks and reads the file. It opens a new one if the old one was removed.
func (l *ledger) lock() {
	l.others = l.others[:0]
	for {
		joining := l.file == nil
		if joining {
			l.file = openLockable(l.name)
			if l.file == nil {
				return
			}
		}
		l.wait()
		there, _ := os.Lstat(l.name)
		if info, err := l.file.Stat(); err == nil && !os.SameFile(info, there) {
			l.closeFile()
			continue
		}
		if joining && !l.takeSlot() || !l.read() {
			l.closeFile()
		}
		return
	}
}

// takeSlot locks the first free slot. It returns false if there is none.
func (l *ledger) takeSlot() bool {
	for l.at = 0; l.at < maxSlots; l.at++ {
		if lockByte(l.file, int64(1+l.at), exclusive) {
			return true
		}
	}
	return false
}

// wait locks byte 0. It goes on without the lock if a stopped process seems to have it.
func (l *ledger) wait() {
	began := time.Now()
	for !lockByte(l.file, 0, exclusive) {
		l.stuck = l.stuck || time.Since(began) > 10*time.Second
		if l.stuck {
			return
		}
		time.Sleep(50*time.Microsecond + time.Since(began)/16)
	}
	l.stuck = false
}

// read reads the file. It returns false if it isn't a ledger.
func (l *ledger) read() bool {
	text, _ := io.ReadAll(io.NewSectionReader(l.file, 0, 64*maxSlots))
	text, ours := bytes.CutPrefix(text, []byte(ledgerMagic))
	if !ours && slices.ContainsFunc(text, func(b byte) bool { return b != 0 }) { // a crash may leave zeros
		return false
	}
	l.totals, l.others = totals{}, l.others[:0]
	n, err := binary.Decode(text, binary.LittleEndian, &l.totals)
	for i := 0; err == nil; i++ {
		var s slot
		text = text[n:]
		if n, err = binary.Decode(text, binary.LittleEndian, &s); err == nil && i != l.at && l.locked(int64(1+i)) {
			l.others = append(l.others, s)
		}
	}
	return true
}

// locked reports whether another account has locked a byte.
func (l *ledger) locked(at int64) bool { return l.file != nil && byteLocked(l.file, at) }

// setLock changes this account's lock on a byte.
func (l *ledger) setLock(at int64, kind int16) {
	if l.file != nil {
		lockByte(l.file, at, kind)
	}
}

// close gives up the slot and all locks.
func (l *ledger) close() {
	l.lock()
	if l.file != nil && len(l.others) == 0 {
		os.Remove(l.name)
	}
	l.closeFile()
	l.name = ""
}

// closeFile closes the file, which releases its locks.
func (l *ledger) closeFile() {
	if l.file != nil {
		l.setLock(int64(1+l.at), unlocked) // a child process that is starting shares the file
		l.setLock(0, unlocked)
		l.file.Close()
		l.file = nil
	}
}
