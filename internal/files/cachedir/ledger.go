package cachedir

import (
	"bytes"
	"encoding/binary"
	"iter"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"time"
)

const (
	ledgerName  = ".shardfeed-budget"
	ledgerMagic = "shardfeed budget 1\n"
	maxRecords  = 1 << 16
	// groupRecords is how many records a process locks at once. Each lock makes reading the ledger slower.
	groupRecords = 32

	headBytes   = len(ledgerMagic) + 17 // with the totals
	recordBytes = 57

	noRecord = -1 // the number of an account's record before it has one
	toEnd    = 0  // the length of a lock on all further bytes
)

// ledger is a process's view of the ledger file, which the package comment explains. All accounts of
// the process share its descriptor, its list of what can be evicted, and its watcher.
//
// The file has ledgerMagic, the totals, and then an accountRecord for each account, in little-endian.
// Released versions share it with this one, so its layout must not change. A lock on byte 0 guards the
// content, and one on byte 1+i says that record i is in use. For the bytes of chunks, see key and
// paidKey.
type ledger struct {
	root  string
	users int // accounts that are open, or are being opened; ledgers.mu guards it

	mu       mutex
	name     string   // "" after close
	file     *os.File // nil if it can't be shared, as in a read-only cache
	text     []byte   // the buffer for reading it
	accounts []*Account
	groups   []int         // the first record of each group that this process has locked
	unused   []int         // the records in these groups that no account has
	keyLocks map[int64]int // how many accounts of this process have locked the byte of a key
	stuck    bool          // whether the last wait for byte 0 timed out

	totals
	foreign []accountRecord // of other processes

	candidates candidates
	stopWatch  func() // nil until an account holds room
}

// mutex is a lock that may be held during a sleep. It is a channel, because a wait for a sync.Mutex
// would stop the clock of testing/synctest, and the sleep would never end.
type mutex chan struct{}

func (m mutex) Lock()   { m <- struct{}{} }
func (m mutex) Unlock() { <-m }

type totals struct {
	Used    int64 // bytes in the cache
	Added   int64 // all bytes ever added to Used, so that a count can include those added meanwhile
	Counted bool  // whether Used is known
}

// accountRecord is what an account tells the other accounts. An unused record is zero.
type accountRecord struct {
	Entry    int64 // the key of its entry
	Limit    int64
	Reserved int64 // bytes of the chunks that it is decoding
	Held     int64 // bytes that it has pinned, and gives up on demand
	Whole    int64 // the size of its table, if KeepWhole protects that

	Want    int64 // bytes of the reservation that it was refused
	Urgency Urgency
	Since   int64 // when its reader began to wait, in nanoseconds
}

// decodeRecord is binary.Decode for a record. That is too slow for the records of a large mixture.
func decodeRecord(text []byte) accountRecord {
	at := func(offset int) int64 { return int64(binary.LittleEndian.Uint64(text[offset:])) }
	return accountRecord{Entry: at(0), Limit: at(8), Reserved: at(16), Held: at(24), Whole: at(32), Want: at(40), Urgency: Urgency(text[48]), Since: at(49)}
}

// waitsLongerThan reports whether s's reader has waited longer than other's.
func (s *accountRecord) waitsLongerThan(other *accountRecord) bool {
	return s.Since != 0 && (other.Since == 0 || s.Since < other.Since)
}

// withdraw ends the demand for room.
func (s *accountRecord) withdraw() {
	s.Want = 0
	s.Urgency = Idle
	s.Since = 0
}

// ledgers has the ledgers of this process.
var ledgers = struct {
	mu     sync.Mutex
	byRoot map[string]*ledger
}{byRoot: map[string]*ledger{}}

// join adds an account to the ledger of a cache.
func join(root string, a *Account) {
	ledgers.mu.Lock()
	l := ledgers.byRoot[root]
	if l == nil {
		l = &ledger{root: root, name: filepath.Join(root, ledgerName), mu: make(mutex, 1), keyLocks: map[int64]int{}}
		ledgers.byRoot[root] = l
	}
	l.users++
	ledgers.mu.Unlock()

	l.mu.Lock()
	defer l.mu.Unlock()
	a.ledger = l
	l.accounts = append(l.accounts, a)
	l.candidates.expire()
	l.update(a, func() {
		if len(l.accounts) == 1 { // a process may have been killed, and the user may have removed files
			l.Counted = false
		}
	})
}

// leave removes an account, with its claims. The last one closes the ledger.
func (l *ledger) leave(a *Account) {
	l.mu.Lock()
	l.update(a, func() {
		for dir := range a.claims {
			a.unclaim(dir)
		}
		a.own = accountRecord{}
	})
	l.accounts = slices.DeleteFunc(l.accounts, func(other *Account) bool { return other == a })
	if a.index != noRecord {
		l.unused = append(l.unused, a.index)
		a.index = noRecord
	}
	l.candidates.expire() // others may evict its entry now
	l.mu.Unlock()

	ledgers.mu.Lock()
	l.users--
	last := l.users == 0
	if last {
		delete(ledgers.byRoot, l.root)
	}
	ledgers.mu.Unlock()
	if last {
		l.close()
	}
}

// records yields the records of all accounts of all processes.
func (l *ledger) records() iter.Seq[*accountRecord] {
	return func(yield func(*accountRecord) bool) {
		for _, a := range l.accounts {
			if !yield(&a.own) {
				return
			}
		}
		for i := range l.foreign {
			if !yield(&l.foreign[i]) {
				return
			}
		}
	}
}

// update calls f with the current content, and stores the totals and the record of an account. The
// caller holds l.mu.
func (l *ledger) update(a *Account, f func()) {
	l.lock()
	f()
	if l.file != nil {
		head, _ := binary.Append([]byte(ledgerMagic), binary.LittleEndian, l.totals)
		_, _ = l.file.WriteAt(head, 0) // if the disk is full, its free space stops the others
		l.writeRecord(a)
		lockBytes(l.file, 0, 1, unlocked)
	}
}

func (l *ledger) writeRecord(a *Account) {
	if a.index != noRecord {
		text, _ := binary.Append(nil, binary.LittleEndian, a.own)
		_, _ = l.file.WriteAt(text, recordOffset(a.index)) // as in update
	}
}

func recordOffset(i int) int64 { return int64(headBytes + i*recordBytes) }

// lock locks and reads the file. It opens a new one if the old one was removed.
func (l *ledger) lock() {
	for {
		if l.file == nil && !l.openFile() {
			return
		}
		l.lockContent()
		there, _ := os.Lstat(l.name)
		if info, err := l.file.Stat(); err == nil && !os.SameFile(info, there) {
			l.closeFile()
			continue
		}
		if !l.read() || !l.assignRecords() {
			l.closeFile()
		}
		return
	}
}

// openFile opens the file, and locks the keys that the accounts hold. It returns false if it fails.
func (l *ledger) openFile() bool {
	l.file = openLockable(l.name)
	if l.file == nil {
		return false
	}
	for key := range l.keyLocks {
		lockBytes(l.file, key, 1, shared)
	}
	return true
}

// assignRecords gives a record to each account without one. It returns false if there are too few.
func (l *ledger) assignRecords() bool {
	for _, a := range l.accounts {
		if a.index != noRecord {
			continue
		}
		if len(l.unused) == 0 && !l.takeGroup() {
			return false
		}
		a.index = l.unused[0]
		l.unused = l.unused[1:]
		l.writeRecord(a)
	}
	return true
}

// takeGroup locks the first free group of records. It returns false if there is none.
func (l *ledger) takeGroup() bool {
	for first := 0; first < maxRecords; first += groupRecords {
		if slices.Contains(l.groups, first) || !lockBytes(l.file, int64(1+first), groupRecords, exclusive) {
			continue
		}
		_, _ = l.file.WriteAt(make([]byte, groupRecords*recordBytes), recordOffset(first)) // a killed process leaves its records
		l.groups = append(l.groups, first)
		for i := range groupRecords {
			l.unused = append(l.unused, first+i)
		}
		return true
	}
	return false
}

// lockContent locks byte 0. It goes on without the lock if a stopped process seems to have it.
func (l *ledger) lockContent() {
	began := time.Now()
	for !lockBytes(l.file, 0, 1, exclusive) {
		l.stuck = l.stuck || time.Since(began) > 10*time.Second
		if l.stuck {
			return
		}
		time.Sleep(50*time.Microsecond + time.Since(began)/16)
	}
	l.stuck = false
}

// read reads the file, if there is one. It returns false if it isn't a ledger.
func (l *ledger) read() bool {
	if l.file == nil {
		return true
	}
	text := l.readAll()
	// A crash may leave zeros, and so does a process that has written its record before the head.
	head := text[:min(len(text), headBytes)]
	ours := bytes.HasPrefix(head, []byte(ledgerMagic))
	if !ours && slices.ContainsFunc(head, func(b byte) bool { return b != 0 }) {
		return false
	}
	l.totals = totals{}
	l.foreign = l.foreign[:0]
	if len(text) < headBytes {
		return true
	}
	_, _ = binary.Decode(head[len(ledgerMagic):], binary.LittleEndian, &l.totals) // it is long enough
	var lockedTo int64                                                            // the end of the lock that was found last
	for i := 0; recordOffset(i+1) <= int64(len(text)); i++ {
		s := decodeRecord(text[recordOffset(i):])
		if s.Entry == 0 || slices.Contains(l.groups, i-i%groupRecords) {
			continue
		}
		at := int64(1 + i)
		if at >= lockedTo {
			lockedTo = lockEnd(l.file, at)
		}
		if at < lockedTo {
			l.foreign = append(l.foreign, s)
		}
	}
	return true
}

// readAll returns the content of the file. It is valid until the next call.
func (l *ledger) readAll() []byte {
	for {
		n, _ := l.file.ReadAt(l.text, 0) // what can't be read counts as empty
		if n < len(l.text) || int64(n) >= recordOffset(maxRecords) {
			return l.text[:n]
		}
		l.text = make([]byte, 2*len(l.text)+4096)
	}
}

// locked reports whether any account has locked the byte of a key.
func (l *ledger) locked(key int64) bool {
	return l.keyLocks[key] > 0 || l.file != nil && lockEnd(l.file, key) > 0
}

// lockKey locks the byte of a key for an account. Others may lock it too.
func (l *ledger) lockKey(key int64) {
	l.keyLocks[key]++
	if l.file != nil {
		lockBytes(l.file, key, 1, shared)
	}
}

// unlockKey undoes lockKey.
func (l *ledger) unlockKey(key int64) {
	l.keyLocks[key]--
	if l.keyLocks[key] > 0 {
		return
	}
	delete(l.keyLocks, key)
	if l.file != nil {
		lockBytes(l.file, key, 1, unlocked)
	}
}

// close ends the watcher, and closes the file. No account is left.
func (l *ledger) close() {
	if l.stopWatch != nil {
		l.stopWatch()
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	l.lock()
	if l.file != nil && len(l.foreign) == 0 {
		os.Remove(l.name)
	}
	l.closeFile()
	l.name = ""
}

// closeFile closes the file, which releases its locks.
func (l *ledger) closeFile() {
	if l.file == nil {
		return
	}
	lockBytes(l.file, 0, toEnd, unlocked) // a child process that is starting shares the file
	l.file.Close()
	l.file = nil
	l.foreign = nil
	l.groups = nil
	l.unused = nil
	for _, a := range l.accounts {
		a.index = noRecord
	}
}
