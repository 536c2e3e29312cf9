package trainer

import (
	"bytes"
	"context"
	"encoding/binary"
	"fmt"
	"hash/crc32"
	"math"
	"math/bits"

	"github.com/shardfeed/shardfeed/batch"
)

// Ranks exchange gradients, and not values. Their values stay equal only as long
// as each makes the same update, and nothing else changes them. Two checks turn
// a drift into an error. Both travel in the reports of an update, so they add no
// collective.
//
// Each report has the learning rate, if the optimizer is built in. Some reports
// also have a digest, which is a checksum of each trained and frozen parameter.
// That finds any other cause, but it reads all values. Most causes act from the
// start, so digests are frequent at first. Buffers need none, since each update
// ends with a broadcast of them.

// digestEvery is the largest number of updates between two digests.
const digestEvery = 128

// digestDue reports whether the running update has a digest. The first three
// have one, and then the distance doubles up to digestEvery.
func (d *DDP[B]) digestDue() bool {
	n := d.stats.Updates
	return d.group.Size() > 1 && (bits.OnesCount(uint(n)) == 1 || n%digestEvery == 0)
}

// Compare returns an error on all ranks if a trained or frozen parameter differs
// between them. All ranks must call it, for example before saving a checkpoint. The same
// check runs automatically in the first three updates, and at least every 128 updates.
func (d *DDP[B]) Compare(ctx context.Context) error {
	if d.group.Size() == 1 {
		return nil
	}
	mine, err := d.appendDigest(nil)
	if err != nil {
		return err
	}
	digests, err := d.allGatherSameLength(ctx, mine)
	if err != nil {
		return fmt.Errorf("trainer: failed to compare parameters across ranks: %w", err)
	}
	for rank, digest := range digests {
		if err := d.compareDigests(digests[0], digest, rank); err != nil {
			return err
		}
	}
	return nil
}

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// appendDigest appends 4 bytes for each parameter to digest.
func (d *DDP[B]) appendDigest(digest []byte) ([]byte, error) {
	const block = 1 << 20 // values that are read from a device at a time
	var scratch []float32
	if d.value.device != nil {
		scratch = make([]float32, min(block, d.value.Len()))
	}
	for i, at := range d.ranges {
		sum := uint32(0)
		value := d.currentValue(i)
		for from := 0; from < value.Len() && d.roles[i] != Buffer; from += block {
			part := value.Slice(from, min(from+block, value.Len()))
			values := part.Host
			if part.device != nil {
				values = scratch[:part.Len()]
				if err := part.Read(values); err != nil {
					return nil, fmt.Errorf("trainer: failed to read parameter %s: %w", at.Name, err)
				}
			}
			sum = crc32.Update(sum, castagnoli, batch.Values("", values).Data)
		}
		digest = binary.LittleEndian.AppendUint32(digest, sum)
	}
	return digest, nil
}

// compareDigests names a parameter that differs between rank 0 and another rank. It
// prefers a frozen one, since those can't be a consequence of others.
func (d *DDP[B]) compareDigests(first, other []byte, rank int) error {
	if bytes.Equal(first, other) {
		return nil
	}
	var differ [Buffer][]string // by role
	for i, at := range d.ranges {
		if !bytes.Equal(first[4*i:4*i+4], other[4*i:4*i+4]) {
			differ[d.roles[i]] = append(differ[d.roles[i]], at.Name)
		}
	}
	names := differ[Trained]
	advice := "use a separate optimizer with the same settings and schedule on each rank, " +
		"and do not modify parameters on only some ranks"
	if differ[Frozen] != nil {
		names = differ[Frozen]
		advice = "these parameters were modified although their Role is Frozen; " +
			"if the model updates them, set their Role to Buffer"
	}
	return fmt.Errorf("trainer: parameters have diverged across ranks: "+
		"after %d updates, rank %d and rank 0 have different values for %s; %s", d.steps, rank, joinNames(names), advice)
}

// checkDrift fails if the ranks' values differ, or would after this update.
func (d *DDP[B]) checkDrift(all []report) error {
	first := -1 // the lowest rank that knows its rate
	for rank, r := range all {
		if err := d.compareDigests(all[0].digest, r.digest, rank); err != nil {
			return err
		}
		if math.IsNaN(r.rate) {
			continue
		}
		if first < 0 {
			first = rank
		}
		if float32(r.rate) != float32(all[first].rate) {
			return fmt.Errorf("trainer: learning rate mismatch at step %d: rank %d has %v, but rank %d has %v; "+
				"use the same schedule and total number of updates on all ranks (see loop.Run.Updates or sampler.Distributed.Steps)",
				d.steps, rank, float32(r.rate), first, float32(all[first].rate))
		}
	}
	return nil
}
