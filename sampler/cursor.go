package sampler

import (
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"fmt"
	"math/bits"
	"slices"
	"strings"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/base/fault"
	"github.com/shardfeed/shardfeed/internal/base/lazy"
)

// Cursor is a position in training, to be saved in a checkpoint: Step steps of
// Epoch are done. It doesn't depend on the number of ranks, so another number
// can resume from it.
//
// In JSON the seed is a number of up to 64 bits. Go reads it exactly;
// JavaScript and other programs that use float64 do not.
type Cursor struct {
	Order  string `json:"order"` // the String of the order, then " over " and Distributed.Data if there is any
	Seed   uint64 `json:"seed"`
	Tail   Tail   `json:"tail"`
	Global int    `json:"global"` // size of the global batch
	Epoch  int    `json:"epoch"`
	Step   int    `json:"step"`
	// Bookmarks record the positions of one rank's lanes in the files of a pipeline.Stream, and the rows
	// that the rank has consumed. They are the only field that differs between ranks: see
	// pipeline.JoinCursors.
	Bookmarks string `json:"bookmarks,omitempty"`
}

// Cursor returns the position after the given number of steps of the epoch. It
// panics if Global is 0.
func (d Distributed) Cursor(epoch, step int) Cursor {
	d.checkGlobal()
	return Cursor{Order: d.name(), Seed: d.Seed, Tail: d.Tail, Global: d.Global, Epoch: epoch, Step: step}
}

// CursorAfter returns the position after a step of Batches. Save it once the
// step is trained. A cursor counts steps of Global samples, so the plan must keep
// its Size. CursorAfter panics if Global is 0.
func (d Distributed) CursorAfter(step batch.Step) Cursor { return d.Cursor(step.Epoch, step.Index+1) }

// WithBookmarks returns the cursor with the Bookmarks of other ranks too. Each comes once.
func (c Cursor) WithBookmarks(others ...string) Cursor {
	words := strings.Fields(c.Bookmarks + " " + strings.Join(others, " "))
	slices.Sort(words)
	c.Bookmarks = strings.Join(slices.Compact(words), " ")
	return c
}

// name returns Cursor.Order.
func (d Distributed) name() string {
	if d.Data == "" {
		return d.Order.String()
	}
	return d.Order.String() + " over " + d.Data
}

// ofBatch matches the part of an order's name that depends on the global batch.
var ofBatch = lazy.Regexp(`(, \d+ lanes)?, global batch \d+`)

// kindAndRows matches the name of an order over all rows of the data, such as keyed/1(400).
var kindAndRows = lazy.Regexp(`^(sequential|keyed|torch|lanes|streaming|streaming-evenly)/\d+\((\d+)`)

// Resume returns the position from which d continues a run that was saved at c,
// so that every sample of the epoch is read once. If c is at the end of an
// epoch, that is the start of the next one. The zero Cursor is the start of a run.
//
// The number of ranks and Global may have changed since c. If Global has
// changed, the saved position in the order must be a multiple of the new
// Global. Otherwise the error names the nearest steps and global batches that
// fit. Resume also fails if the order, the seed or the tail has changed, or if
// c is past the end of its epoch. An order that depends on Global, such as
// Streaming, allows another only between epochs.
func (d Distributed) Resume(c Cursor) (Cursor, error) {
	if err := d.Validate(); err != nil {
		return Cursor{}, err
	}
	if d.Global == 0 {
		return Cursor{}, errors.New("sampler: Distributed.Global is 0; set it to the global batch size")
	}
	if c == (Cursor{}) {
		return d.Cursor(0, 0), nil
	}
	if c.Epoch < 0 || c.Step < 0 || c.Global < 1 {
		return Cursor{}, fmt.Errorf("sampler: the cursor is invalid (epoch %d, step %d, global batch size %d): epoch and step must not be negative, and the batch size must be at least 1", c.Epoch, c.Step, c.Global)
	}
	var differ []string
	compare := func(field string, then, now any) {
		if then != now {
			differ = append(differ, fmt.Sprintf("%s changed from %v to %v", field, then, now))
		}
	}
	then, now := kindAndRows().FindStringSubmatch(c.Order), kindAndRows().FindStringSubmatch(d.name())
	if then != nil && now != nil && then[1] == now[1] && then[2] != now[2] {
		differ = append(differ, fmt.Sprintf("the dataset size changed from %s to %s rows; use the same files and options as the original run, or start a new run", then[2], now[2]))
	} else if ofBatch().ReplaceAllString(c.Order, "") != ofBatch().ReplaceAllString(d.name(), "") || c.Global == d.Global && c.Step > 0 {
		compare("order", c.Order, d.name())
	}
	compare("seed", c.Seed, d.Seed)
	compare("tail", c.Tail, d.Tail)
	if differ != nil {
		return Cursor{}, errors.New("sampler: the cursor does not match the current run: " + strings.Join(differ, "; "))
	}
	if n := d.Order.Len(); c.Order == d.name() && c.isPastEnd(n) {
		return Cursor{}, fmt.Errorf("sampler: the cursor is at step %d of epoch %d, but an epoch has only %d steps with global batch size %d; count steps from the start of each epoch and do not modify Plan.Size, or resume from Cursor(%d, 0) to start the next epoch", c.Step, c.Epoch, steps(n, c.Global), c.Global, c.Epoch+1)
	}
	end := min(d.total(), d.Order.Len()) // of the epoch, without padding
	if c.Step >= steps(end, c.Global) {
		return d.Cursor(c.Epoch+1, 0), nil
	}
	if c.Step > 0 && c.Order != d.name() {
		return Cursor{}, fault.OtherBatchf("sampler: the cursor is at step %d of epoch %d, and the global batch size cannot change from %d to %d mid-epoch with this sampling order; keep the original size until the epoch ends", c.Step, c.Epoch, c.Global, d.Global)
	}
	if position := c.Step * c.Global; position%d.Global == 0 {
		return d.Cursor(c.Epoch, position/d.Global), nil
	}
	return Cursor{}, d.misaligned(c, end)
}

// isPastEnd reports whether c has more steps than an epoch of n samples, with any number of ranks.
// Two other counts mean the end too, and saved cursors may have them. One includes the attempt that
// found no step. The other counts equal parts of global batches, with or without a short one.
func (c Cursor) isPastEnd(n int) bool {
	if c.Step-1 <= steps(n, c.Global) {
		return false
	}
	for part := 1; part <= min(c.Global/2, 1<<20); part++ {
		if c.Global%part == 0 && (c.Step == n/part || c.Step == steps(n, part)) {
			return false
		}
	}
	return true
}

// steps returns how many global batches n positions make.
func steps(n, global int) int {
	if n%global > 0 {
		return n/global + 1
	}
	return n / global
}

// misaligned returns the error for a cursor whose position is not a multiple of
// Global. It suggests steps and global batches that fit.
func (d Distributed) misaligned(c Cursor, end int) error {
	position, global := c.Step*c.Global, d.Global
	// After every so many old steps, the position is a multiple of Global.
	every := global / gcd(c.Global, global)
	before := c.Step / every * every
	after := "the end of the epoch"
	if every < steps(end, c.Global)-before {
		after = fmt.Sprintf("step %d (position %d)", before+every, (before+every)*c.Global)
	}
	var fitting string
	if below, above := d.divisors(position); below > 0 && above > 0 {
		fitting = fmt.Sprintf(", or resume from this checkpoint with global batch size %d or %d", below, above)
	} else if below+above > 0 {
		fitting = fmt.Sprintf(", or resume from this checkpoint with global batch size %d", below+above)
	}
	return fault.OtherBatchf("sampler: the cursor is at position %d of epoch %d (step %d with global batch size %d), which is not a multiple of the new global batch size %d; resume from a checkpoint at step %d (position %d) or %s%s",
		position, c.Epoch, c.Step, c.Global, global, before, before*c.Global, after, fitting)
}

func gcd(a, b int) int {
	for b > 0 {
		a, b = b, a%b
	}
	return a
}

// divisors returns the divisors of position next below and above Global that
// give every rank a sample, or 0 if there is none. It may miss some if position
// is above 2^40.
func (d Distributed) divisors(position int) (below, above int) {
	for i := 1; i <= position/i && i <= 1<<20; i++ {
		if position%i > 0 {
			continue
		}
		for _, g := range [...]int{i, position / i} {
			switch {
			case g < d.world():
			case g < d.Global:
				below = max(below, g)
			case above == 0 || g < above:
				above = g
			}
		}
	}
	return below, above
}

// Fingerprint returns a hash of what all ranks must agree on in the epoch: the
// order and its samples, the seed, the tail and Global. Compare it between
// ranks to find a rank with other data or settings, or keep it in a test to
// notice that an order has changed.
//
// If the order is longer than 65,536, only that many samples, evenly spread,
// are hashed.
func (d Distributed) Fingerprint(epoch int) uint64 {
	d.check()
	h := sha256.New()
	fmt.Fprintf(h, "%v %d %v %d %d\n", d.Order, d.Seed, d.Tail, d.Global, epoch)
	n, at := d.Order.Len(), d.Order.Epoch(d.Seed, epoch)
	k := min(n, 1<<16)
	var sample [8]byte
	for i := range k {
		hi, lo := bits.Mul64(uint64(i), uint64(n)) // pos = i*n/k, without overflow
		pos, _ := bits.Div64(hi, lo, uint64(k))
		binary.BigEndian.PutUint64(sample[:], uint64(at(int(pos))))
		h.Write(sample[:])
	}
	return binary.BigEndian.Uint64(h.Sum(nil))
}
