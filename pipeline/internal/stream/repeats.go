package stream

import (
	"fmt"
	"sync"
)

// firstPass compares how many rows the lanes of a rank get from their first pass. Files are dealt by
// bytes, so only reading tells if a filter or the sizes of rows make the lanes uneven.
type firstPass struct {
	mu       sync.Mutex
	shortest int // the fewest rows with which a lane has ended it, or 0
	longest  int // the most rows that a lane has got in it so far
	warned   bool
}

// note records a block that a lane gets after one of a pass. It calls warn, once, if the shortest lane
// has less than half the rows of the longest.
func (f *firstPass) note(passBefore int, b *block, warn func()) {
	if passBefore > 0 {
		return
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	if b.pass == 0 {
		f.longest = max(f.longest, b.end())
	} else if f.shortest == 0 || b.before < f.shortest {
		f.shortest = max(1, b.before)
	}
	const few = 100 // rows, which don't tell
	if f.warned || f.shortest == 0 || f.longest < max(few, 2*f.shortest) {
		return
	}
	f.warned = true
	warn()
}

func (s *Stream) warnOfRepeats() {
	s.Options.Warn(fmt.Sprintf("%s: one lane has ended its first pass with less than half the rows of another, so some rows come again long before all have come: files of one size differ much in their rows. In the long run all rows come equally often. To even that out sooner, use fewer Streaming.Lanes", s.name))
}
