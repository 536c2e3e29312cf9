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

// Ranks exchange gradients, not parameter values. The values stay equal only as long as every rank makes the same
// update and nothing else modifies them. Two checks turn divergence into an error. Both use the reports that ranks
// exchange at each update, so they need no extra collective.
//
// First, each report contains the learning rate, if the optimizer is built in. Second, reports periodically contain a
// digest: a checksum of each trainable and frozen parameter. A digest detects divergence of any cause, but has to
// read all values. Most causes are present from the start of a run, so digests are more frequent early on. Buffers
// need no checksum, because they are broadcast after each update.

// maxDigestInterval is the maximum number of updates between two comparisons of parameter checksums across ranks.
const maxDigestInterval = 128

// isDigestDue reports whether the ranks compare parameter checksums in the current update. They do so in each of the
// first three updates, after which the interval doubles until it reaches maxDigestInterval.
func (d *DDP[B]) isDigestDue() bool {
	n := d.stats.Updates
	return d.group.Size() > 1 && (bits.OnesCount(uint(n)) == 1 || n%maxDigestInterval == 0)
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

// appendDigest appends a 4-byte checksum of each parameter's values to digest. It appends 0 for parameters whose role
// is Buffer.
func (d *DDP[B]) appendDigest(digest []byte) ([]byte, error) {
	const block = 1 << 20 // number of values to read from a device at a time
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

// compareDigests compares the parameter checksums of rank 0 with those of the given rank, and returns an error that
// lists the parameters that differ. If any frozen parameters differ, it lists only those, because they cannot have
// diverged as a result of other parameters.
func (d *DDP[B]) compareDigests(rank0Digest, digest []byte, rank int) error {
	if bytes.Equal(rank0Digest, digest) {
		return nil
	}
	var diverged [Buffer][]string // names of the parameters that differ, indexed by role
	for i, at := range d.ranges {
		if !bytes.Equal(rank0Digest[4*i:4*i+4], digest[4*i:4*i+4]) {
			diverged[d.roles[i]] = append(diverged[d.roles[i]], at.Name)
		}
	}
	names := diverged[Trained]
	advice := "use a separate optimizer with the same settings and schedule on each rank, " +
		"and do not modify parameters on only some ranks"
	if diverged[Frozen] != nil {
		names = diverged[Frozen]
		advice = "these parameters were modified although their Role is Frozen; " +
			"if the model updates them, set their Role to Buffer"
	}
	return fmt.Errorf("trainer: parameters have diverged across ranks: "+
		"after %d updates, rank %d and rank 0 have different values for %s; %s", d.steps, rank, joinNames(names), advice)
}

// checkDivergence returns an error if the ranks report different parameter checksums or different learning rates.
func (d *DDP[B]) checkDivergence(reports []report) error {
	first := -1 // the lowest rank that reported a learning rate
	for rank, r := range reports {
		if err := d.compareDigests(reports[0].digest, r.digest, rank); err != nil {
			return err
		}
		if math.IsNaN(r.rate) {
			continue
		}
		if first < 0 {
			first = rank
		}
		if float32(r.rate) != float32(reports[first].rate) {
			return fmt.Errorf("trainer: learning rate mismatch at step %d: rank %d has %v, but rank %d has %v; "+
				"use the same schedule and total number of updates on all ranks (see loop.Run.Updates or sampler.Distributed.Steps)",
				d.steps, rank, float32(r.rate), first, float32(reports[first].rate))
		}
	}
	return nil
}
