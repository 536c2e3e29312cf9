// Package barrier implements a barrier in shared memory, with a small message
// buffer for each rank.
//
// The barrier counts rounds from 0. In every round each rank writes its message
// and arrives. Once the round is complete, it reads the messages of the others.
// Each rank has two buffers, for even and odd rounds: a message stays until all
// ranks have arrived at the next round, and so have read it.
//
// The memory contains no pointers, so processes can share it.
package barrier

import (
	"sync/atomic"
	"time"
	"unsafe"

	"github.com/shardfeed/shardfeed/trainer/internal/collective"
)

// MaxRanks is the largest number of ranks.
const MaxRanks = 1024

// BufferSize is the number of bytes that a rank can send in a round.
const BufferSize = 32 << 10

// Barrier is one rank's view of the shared memory.
type Barrier struct {
	*header
	states  []rankState // by rank
	buffers []byte      // two for each rank
}

// header and rankState fill whole cache lines.
type header struct {
	state    atomic.Uint64 // complete rounds <<roundShift | broken | aborted | 1 + the rank that broke it
	wakes    atomic.Uint32 // the number of calls of Wake
	sleepers atomic.Uint32
	_        [48]byte
}

type rankState struct {
	arrived atomic.Uint64 // rounds at which the rank has arrived
	left    atomic.Uint32 // 0 while the rank is present, then leftWell or leftBroken
	_       [4]byte
	ops     [2]collective.Op
	abort   abort
}

// abort is valid if the state says that this rank aborted a round.
type abort struct {
	Reason
	missing [MaxRanks / 64]uint64 // a bit for each rank that had not arrived
	_       [48]byte
}

// Reason says why a rank aborted a round.
type Reason struct {
	Call    uint64        // the number of its call
	Timeout time.Duration // 0 if the context of the call ended
}

const (
	broken     = 1 << 15 // no further round completes, except with force
	aborted    = 1 << 14 // a rank gave up waiting for others
	breaker    = aborted - 1
	roundShift = 16
)

const (
	leftWell   uint32 = 1 + iota
	leftBroken        // the barrier was broken before
)

// Size returns the number of bytes that a barrier needs.
func Size(ranks int) int {
	return int(unsafe.Sizeof(header{})) + ranks*(int(unsafe.Sizeof(rankState{}))+2*BufferSize)
}

// New returns a barrier on the Go heap.
func New(ranks int) Barrier {
	mem := make([]byte, Size(ranks)+63)
	skip := -uintptr(unsafe.Pointer(&mem[0])) % 64
	return At(mem[skip:], ranks)
}

// At returns the barrier in mem, which has Size(ranks) bytes and is aligned to
// 64 bytes. The bytes must be zero before the first rank uses them.
func At(mem []byte, ranks int) Barrier {
	b := Barrier{header: (*header)(unsafe.Pointer(&mem[0]))}
	mem = mem[unsafe.Sizeof(header{}):]
	b.states = unsafe.Slice((*rankState)(unsafe.Pointer(&mem[0])), ranks)
	b.buffers = mem[uintptr(ranks)*unsafe.Sizeof(rankState{}):]
	return b
}

// Op returns the operation with which a rank arrived at a round.
func (b Barrier) Op(rank int, round uint64) collective.Op { return b.states[rank].ops[round&1] }

// Mismatch compares the operations of a round. See [collective.Mismatch].
func (b Barrier) Mismatch(round uint64) string {
	return collective.Mismatch(len(b.states), func(rank int) collective.Op { return b.Op(rank, round) })
}

func (b Barrier) buffer(rank int, round uint64) []byte {
	at := (2*rank + int(round&1)) * BufferSize
	return b.buffers[at : at+BufferSize]
}

// Send copies data[from:] into the rank's buffer for a round, up to BufferSize
// bytes. The rank calls it before Arrive.
func (b Barrier) Send(rank int, round uint64, data []byte, from int) {
	copy(b.buffer(rank, round), data[min(from, len(data)):])
}

// NewMessages returns memory for the messages of an all-gather, by rank. Their
// lengths are those of the ranks' operations in its first round.
func (b Barrier) NewMessages(round uint64) [][]byte {
	total := 0
	for rank := range b.states {
		total += int(b.Op(rank, round).Length)
	}
	mem := make([]byte, total)
	messages := make([][]byte, len(b.states))
	for rank := range messages {
		n := int(b.Op(rank, round).Length)
		messages[rank], mem = mem[:n:n], mem[n:]
	}
	return messages
}

// Receive copies what the ranks sent in a round to messages, from byte from on.
// It reports whether some message continues in the next round.
func (b Barrier) Receive(round uint64, messages [][]byte, from int) (more bool) {
	for rank, m := range messages {
		copy(m[min(from, len(m)):], b.buffer(rank, round))
		more = more || from+BufferSize < len(m)
	}
	return more
}

// Arrive records that a rank has arrived at a round, with the operation that it
// calls. The round is complete after a successful Complete.
func (b Barrier) Arrive(rank int, round uint64, op collective.Op) {
	state := &b.states[rank]
	state.ops[round&1] = op
	state.arrived.Store(round + 1)
}

// Complete completes a round if all ranks have arrived, and reports whether it
// did. Any rank may call it, since the last one to arrive may be stopped before
// it does. On a broken barrier it does nothing unless force is set.
func (b Barrier) Complete(round uint64, force bool) bool {
	for rank := range b.states {
		if b.states[rank].arrived.Load() <= round {
			return false
		}
	}
	for {
		s := b.state.Load()
		if s>>roundShift > round || s&broken != 0 && !force {
			return false
		}
		if b.state.CompareAndSwap(s, s+1<<roundShift) {
			return true
		}
	}
}

// State reports whether a round is complete and whether the barrier is broken.
func (b Barrier) State(round uint64) (complete, isBroken bool) {
	s := b.state.Load()
	return s>>roundShift > round, s&broken != 0
}

// Break breaks the barrier: no further round completes. Only the first rank
// that does so becomes its Breaker.
func (b Barrier) Break(rank int) {
	for {
		s := b.state.Load()
		if s&broken != 0 || b.state.CompareAndSwap(s, s|broken|uint64(rank+1)) {
			return
		}
	}
}

// Abort breaks the barrier in a round at which some rank hasn't arrived. It
// returns false if all have arrived or the barrier was broken before. So a
// round completes either for all ranks or for none.
func (b Barrier) Abort(rank int, round uint64, r Reason) bool {
	a := &b.states[rank].abort
	for {
		s := b.state.Load()
		missing := b.Missing(round)
		if len(missing) == 0 || s&broken != 0 {
			return false
		}
		a.Reason, a.missing = r, [MaxRanks / 64]uint64{}
		for _, m := range missing {
			a.missing[m/64] |= 1 << (m % 64)
		}
		if b.state.CompareAndSwap(s, s|broken|aborted|uint64(rank+1)) {
			return true
		}
	}
}

// Breaker returns the rank that broke the barrier, or -1.
func (b Barrier) Breaker() int { return int(b.state.Load()&breaker) - 1 }

// Aborted returns the ranks that had not arrived when the Breaker called Abort,
// the operation that it was waiting for, and its reason. If the barrier was not
// broken by Abort, missing is nil.
func (b Barrier) Aborted() (missing []int, op collective.Op, r Reason) {
	s := b.state.Load()
	if s&aborted == 0 {
		return nil, op, r
	}
	rank := int(s&breaker) - 1
	a := &b.states[rank].abort
	for m := range b.states {
		if a.missing[m/64]>>(m%64)&1 != 0 {
			missing = append(missing, m)
		}
	}
	return missing, b.Op(rank, s>>roundShift), a.Reason
}

// Leave breaks the barrier because a rank will not arrive any more. well is
// false if the rank leaves a group that had failed before.
func (b Barrier) Leave(rank int, well bool) {
	how := leftBroken
	if well {
		how = leftWell
	}
	b.states[rank].left.Store(how)
	b.Break(rank)
}

// Left returns the ranks that have left well.
func (b Barrier) Left() []int {
	return b.ranks(func(s *rankState) bool { return s.left.Load() == leftWell })
}

// Present returns the ranks that have not left.
func (b Barrier) Present() []int {
	return b.ranks(func(s *rankState) bool { return s.left.Load() == 0 })
}

// Missing returns the ranks that have not arrived at a round.
func (b Barrier) Missing(round uint64) []int {
	return b.ranks(func(s *rankState) bool { return s.arrived.Load() <= round })
}

func (b Barrier) ranks(is func(*rankState) bool) (ranks []int) {
	for rank := range b.states {
		if is(&b.states[rank]) {
			ranks = append(ranks, rank)
		}
	}
	return ranks
}
