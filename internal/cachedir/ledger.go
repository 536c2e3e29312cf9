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
// means that slot i is in use, and the byte at the key of a part means that the part is claimed.
type ledger struct {
	name string
	file *os.File // nil if it can't be shared, as in a read-only cache
	at   int      // the number of the own slot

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
	Reserved int64 // bytes of the parts that it is decoding
	Held     int64 // bytes that it has pinned, and gives up on demand
	Whole    int64 // the size of its table, if that has all parts open without pins

	Want    int64 // bytes that it was refused
	Urgency Urgency
	Since   int64 // when its reader began to wait, in nanoseconds
}

// update calls f with the current content, and stores the totals and the own slot.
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
	for l.others = l.others[:0]; ; l.forget() {
		joining := l.file == nil
		if joining {
			if l.file = openLockable(l.name); l.file == nil {
				return
			}
		}
		l.wait()
		there, _ := os.Lstat(l.name)
		if info, err := l.file.Stat(); err == nil && !os.SameFile(info, there) {
			continue
		}
		if joining {
			for l.at = 0; l.at < maxSlots && !lockByte(l.file, int64(1+l.at), exclusive); l.at++ {
			}
		}
		if l.at == maxSlots || !l.read() {
			l.forget()
		}
		return
	}
}

// wait locks byte 0. It goes on without the lock if a stopped process seems to have it.
func (l *ledger) wait() {
	for began := time.Now(); !lockByte(l.file, 0, exclusive); time.Sleep(50*time.Microsecond + time.Since(began)/16) {
		if l.stuck = l.stuck || time.Since(began) > 10*time.Second; l.stuck {
			return
		}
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

// mark changes the own lock on a byte.
func (l *ledger) mark(at int64, kind int16) {
	if l.file != nil {
		lockByte(l.file, at, kind)
	}
}

// close gives up the slot and all locks.
func (l *ledger) close() {
	if l.lock(); l.file != nil && len(l.others) == 0 {
		os.Remove(l.name)
	}
	l.forget()
	l.name = ""
}

func (l *ledger) forget() {
	if l.file != nil {
		l.mark(int64(1+l.at), unlocked) // a child process that is starting shares the file
		l.mark(0, unlocked)
		l.file.Close()
		l.file = nil
	}
}
