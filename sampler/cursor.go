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

// Cursor is a position in training, to be saved in a checkpoint. It records that the first Step steps
// of Epoch are complete. It does not depend on the number of ranks, so a run can resume from it with a
// different world size.
//
// In JSON the seed is a number of up to 64 bits. Go reads it exactly;
// JavaScript and other programs that use float64 do not.
type Cursor struct {
	Order  string `json:"order"` // Order.String(), followed by " over " and Distributed.Data if that is set
	Seed   uint64 `json:"seed"`
	Tail   Tail   `json:"tail"`
	Global int    `json:"global"` // size of the global batch
	Epoch  int    `json:"epoch"`
	Step   int    `json:"step"`
	// Bookmarks is used only by pipeline.Stream. It records one rank's read positions in the stream's
	// files, and the rows that the rank has consumed. It is the only field that differs between ranks;
	// see pipeline.JoinCursors.
	Bookmarks string `json:"bookmarks,omitempty"`
}

// Cursor returns the position after the given number of steps of the epoch. It
// panics if Global is 0.
func (d Distributed) Cursor(epoch, step int) Cursor {
	d.checkGlobal()
	return Cursor{Order: d.name(), Seed: d.Seed, Tail: d.Tail, Global: d.Global, Epoch: epoch, Step: step}
}

// CursorAfter returns the position after a step of Batches. Save it once the
// step is trained. A cursor counts steps of Global samples, so do not modify the plan's
// Size. CursorAfter panics if Global is 0.
func (d Distributed) CursorAfter(step batch.Step) Cursor { return d.Cursor(step.Epoch, step.Index+1) }

// WithBookmarks returns a copy of c that also includes the Bookmarks of other ranks, without duplicates.
func (c Cursor) WithBookmarks(others ...string) Cursor {
	// Bookmarks is a set of words, separated by spaces.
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

// batchSizePart matches the part of an order's name that depends on the global batch.
var batchSizePart = lazy.Regexp(`(, \d+ lanes)?, global batch \d+`)

// kindAndRows captures the kind and row count from the name of an order over a whole dataset, such as keyed/1(400).
var kindAndRows = lazy.Regexp(`^(sequential|keyed|torch|lanes|streaming|streaming-evenly)/\d+\((\d+)`)

// Resume returns the position from which d continues a run that was saved at c,
// so that every sample of the epoch is read once. If c is at the end of an
// epoch, that is the start of the next one. The zero Cursor is the start of a run.
//
// The number of ranks and Global may have changed since c. If Global has
// changed, the saved position in the order must be a multiple of the new
// Global. Otherwise the error suggests the nearest steps and global batch sizes that
// would work. If the order depends on Global, as Streaming does, Global can only change between epochs.
//
// Resume also fails if Order, Seed or Tail has changed, or if c is past the end of its epoch.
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
		return Cursor{}, fmt.Errorf("sampler: the saved state is invalid (epoch %d, step %d, global batch size %d): "+
			"epoch and step must not be negative, and the batch size must be at least 1",
			c.Epoch, c.Step, c.Global)
	}
	if changes := d.changesSince(c); changes != nil {
		return Cursor{}, errors.New("sampler: the saved state does not match the current run: " + strings.Join(changes, "; "))
	}
	// An order such as Streaming is laid out for one global batch size, which is part of its name.
	// changesSince has ruled out any other difference between the names.
	sameLayout := c.Order == d.name()
	if n := d.Order.Len(); sameLayout && c.isPastEnd(n) {
		return Cursor{}, fmt.Errorf("sampler: the saved state is at step %d of epoch %d, "+
			"but an epoch has only %d steps with global batch size %d; "+
			"resume from Cursor(%d, 0) to start the next epoch "+
			"(the step may have been counted across epochs, or with a modified Plan.Size)",
			c.Step, c.Epoch, ceilDiv(n, c.Global), c.Global, c.Epoch+1)
	}
	end := min(d.totalPositions(), d.Order.Len()) // the length of the epoch without padding
	if epochFinished := c.Step >= ceilDiv(end, c.Global); epochFinished {
		return d.Cursor(c.Epoch+1, 0), nil
	}
	if c.Step > 0 && !sameLayout {
		return Cursor{}, fault.OtherBatchf("sampler: the saved state is at step %d of epoch %d, "+
			"and the global batch size cannot change from %d to %d mid-epoch with this sampling order; "+
			"keep the original size until the epoch ends", c.Step, c.Epoch, c.Global, d.Global)
	}
	if position := c.Step * c.Global; position%d.Global == 0 {
		return d.Cursor(c.Epoch, position/d.Global), nil
	}
	return Cursor{}, d.misaligned(c, end)
}

// changesSince describes each setting that differs from the run that saved c and prevents resuming.
func (d Distributed) changesSince(c Cursor) []string {
	var changes []string
	compare := func(field string, saved, current any) {
		if saved != current {
			changes = append(changes, fmt.Sprintf("%s changed from %v to %v", field, saved, current))
		}
	}
	// The orders' names must match, except that batchSizePart may change between epochs. If the global batch size
	// changes mid-epoch, that part is ignored here too, because Resume has a more specific error for it.
	otherPartsDiffer := batchSizePart().ReplaceAllString(c.Order, "") != batchSizePart().ReplaceAllString(d.name(), "")
	midEpochWithSameSize := c.Global == d.Global && c.Step > 0
	savedRows, rows := rowCounts(c.Order, d.name())
	if savedRows != rows {
		changes = append(changes, fmt.Sprintf("the dataset size changed from %s to %s rows; "+
			"use the same files and options as the original run, or start a new run", savedRows, rows))
	} else if otherPartsDiffer || midEpochWithSameSize {
		compare("order", c.Order, d.name())
	}
	compare("seed", c.Seed, d.Seed)
	compare("tail", c.Tail, d.Tail)
	return changes
}

// rowCounts extracts the row counts from the names of two orders of the same kind. It returns empty
// strings if the kinds differ or a name has no row count.
func rowCounts(savedName, name string) (savedRows, rows string) {
	saved := kindAndRows().FindStringSubmatch(savedName)
	current := kindAndRows().FindStringSubmatch(name)
	const kindGroup, rowsGroup = 1, 2
	if saved == nil || current == nil || saved[kindGroup] != current[kindGroup] {
		return "", ""
	}
	return saved[rowsGroup], current[rowsGroup]
}

// isPastEnd reports whether c.Step is too large for an epoch of n samples, with any number of ranks.
// It tolerates two ways in which existing checkpoints overcount the steps of a finished epoch.
func (c Cursor) isPastEnd(n int) bool {
	// The training loop may have counted its final attempt to fetch a batch as one more step.
	if c.Step-1 <= ceilDiv(n, c.Global) {
		return false
	}
	// It may also have counted micro-batches whose size divides Global, with or without a short last one.
	// For example, 100 samples are 13 steps with Global 8, but 25 micro-batches of 4.
	for microBatch := 1; microBatch <= min(c.Global/2, 1<<20); microBatch++ {
		if c.Global%microBatch == 0 && (c.Step == n/microBatch || c.Step == ceilDiv(n, microBatch)) {
			return false
		}
	}
	return true
}

// ceilDiv returns n/d rounded up, such as the number of batches of size d in n samples.
func ceilDiv(n, d int) int {
	if n%d > 0 {
		return n/d + 1
	}
	return n / d
}

// misaligned returns the error for a cursor whose position is not a multiple of
// Global. It suggests steps and global batch sizes that would work. end is the length of the epoch.
func (d Distributed) misaligned(c Cursor, end int) error {
	position, global := c.Step*c.Global, d.Global
	// The old and new batch boundaries coincide once per period, measured in old steps.
	// For example, from size 6 to size 4, they coincide every 2 old steps: at positions 0, 12, 24, ...
	period := global / gcd(c.Global, global)
	before := c.Step / period * period
	after := "the end of the epoch"
	if period < ceilDiv(end, c.Global)-before {
		after = fmt.Sprintf("step %d (position %d)", before+period, (before+period)*c.Global)
	}
	var alternative string
	below, above := d.divisors(position)
	if below > 0 && above > 0 {
		alternative = fmt.Sprintf(", or resume from this checkpoint with global batch size %d or %d", below, above)
	} else if only := max(below, above); only > 0 {
		alternative = fmt.Sprintf(", or resume from this checkpoint with global batch size %d", only)
	}
	return fault.OtherBatchf("sampler: the saved state is at position %d of epoch %d (step %d with global batch size %d), "+
		"which is not a multiple of the new global batch size %d; resume from a checkpoint at step %d (position %d) or %s%s",
		position, c.Epoch, c.Step, c.Global, global, before, before*c.Global, after, alternative)
}

func gcd(a, b int) int {
	for b > 0 {
		a, b = b, a%b
	}
	return a
}

// divisors returns the divisors of position that are closest to Global from below and from above,
// or 0 where there is none. It may miss some if position is above 2^40.
func (d Distributed) divisors(position int) (below, above int) {
	for i := 1; i <= position/i && i <= 1<<20; i++ {
		if position%i > 0 {
			continue
		}
		for _, g := range [...]int{i, position / i} {
			switch {
			case g < d.world(): // too small to give every rank a sample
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
// ranks to find a rank with different data or settings, or keep it in a test to
// notice that an order has changed.
//
// If the order is longer than 65,536, only that many samples, evenly spread,
// are hashed.
func (d Distributed) Fingerprint(epoch int) uint64 {
	d.check()
	h := sha256.New()
	fmt.Fprintf(h, "%v %d %v %d %d\n", d.Order, d.Seed, d.Tail, d.Global, epoch)
	n := d.Order.Len()
	at := d.Order.Epoch(d.Seed, epoch)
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
