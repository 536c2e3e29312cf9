package trainer

import (
	"encoding/binary"
	"fmt"
	"hash/crc32"
	"reflect"

	"github.com/shardfeed/shardfeed/batch"
)

// If a sampler's Rank and World are not set, every rank receives the same samples. The run looks normal, but gains
// nothing from having multiple ranks. To detect this, the reports of the first updates include checksums of the
// batches seen so far.
//
// Equal sample indices prove nothing, because each rank may read different files. It is an error only if all columns
// match too. If just some of them match, the ranks may apply different augmentations to the same samples, or have
// different samples with a constant column, so that gets a warning. So do equal indices if the columns are not in host
// memory.

// minSamplesToCompare is the number of samples per rank needed to conclude that the ranks train on the same data,
// rather than matching by chance. It is also the maximum number of updates for which samples are checksummed.
const minSamplesToCompare = 8

// sampleChecksums holds running checksums of a rank's batches, used to detect ranks that train on identical samples.
type sampleChecksums struct {
	Rows    uint32
	Numbers uint32
	Columns [8]uint32 // checksums of the first 8 columns; 0 for absent columns
	Data    uint32    // checksum of all columns; 0 if none is in host memory
}

// shouldCompareSamples reports whether the ranks exchange sample checksums in the current update.
func (d *DDP[B]) shouldCompareSamples() bool {
	return d.group.Size() > 1 && !d.comparedSamples && d.stats.Updates < minSamplesToCompare
}

// add updates the checksums with batch b. It does nothing unless b is a batch.Step or a struct whose Step field has
// that type.
func (s *sampleChecksums) add(b any) {
	step := stepOf(b)
	s.Rows += uint32(step.Rows())
	for _, sample := range step.Samples {
		s.Numbers = crc32.Update(s.Numbers, castagnoli, binary.LittleEndian.AppendUint64(nil, uint64(sample)))
	}
	if b, ok := b.(*batch.Batch); ok && b != nil && b.Slab != nil {
		for i := range b.Layout.Fields() {
			c := b.Layout.At(b.Slab, i)
			if i < len(s.Columns) {
				s.Columns[i] = crc32.Update(s.Columns[i], castagnoli, c.Data)
			}
			s.Data = crc32.Update(s.Data, castagnoli, c.Data)
			s.Data = crc32.Update(s.Data, castagnoli, batch.Values("", c.Offsets).Data)
		}
	}
}

// stepOf extracts the batch.Step from b, which may be a Step or a struct with a Step field. For other values, it
// returns the zero Step.
func stepOf(b any) batch.Step {
	v := reflect.Indirect(reflect.ValueOf(b))
	if v.Kind() != reflect.Struct {
		return batch.Step{}
	}
	if field, ok := v.Type().FieldByName("Step"); ok {
		var err error
		if v, err = v.FieldByIndexErr(field.Index); err != nil || !v.CanInterface() {
			return batch.Step{}
		}
	}
	step, _ := v.Interface().(batch.Step)
	return step
}

// matches reports whether s and other describe the same samples: the sample indices must be equal, and so must at
// least one column, if any columns were checksummed.
func (s sampleChecksums) matches(other sampleChecksums) bool {
	if s.Rows != other.Rows || s.Numbers != other.Numbers {
		return false
	}
	for i, sum := range s.Columns {
		if sum != 0 && sum == other.Columns[i] {
			return true
		}
	}
	return s.Columns == other.Columns
}

// checkSamplesDiffer returns an error if the reports show that all ranks are training on identical batches, and logs a
// warning if they may be. The check runs once, as soon as enough samples have been seen.
func (d *DDP[B]) checkSamplesDiffer(reports []report) error {
	first := reports[0].samples
	if !d.shouldCompareSamples() || first.Rows < minSamplesToCompare {
		return nil
	}
	d.comparedSamples = true
	areIdentical := first.Data != 0
	for _, r := range reports[1:] {
		if !r.samples.matches(first) {
			return nil
		}
		areIdentical = areIdentical && r.samples == first
	}
	if areIdentical {
		return fmt.Errorf("trainer: all %d ranks are training on identical batches; "+
			"split the dataset by setting Rank and World in the sampler or pipeline, or train on one rank", len(reports))
	}
	d.warn("all ranks are training on the same sample indices; "+
		"if the ranks share a dataset, split it by setting Rank and World in the sampler or pipeline",
		"ranks", len(reports))
	return nil
}
