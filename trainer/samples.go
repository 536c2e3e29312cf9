package trainer

import (
	"encoding/binary"
	"hash/crc32"
	"reflect"

	"github.com/shardfeed/shardfeed/batch"
)

// If a sampler's Rank and World are not set, every rank receives the same samples. The run looks normal, but gains
// nothing from having multiple ranks. To detect this, the reports of the first updates include checksums of the
// batches seen so far.
//
// Equal sample indices prove nothing, because each rank may read different files. Requiring equal batches would be
// too strict, because each rank may apply different augmentations. So ranks are considered to have the same samples
// if the indices and at least one column match. If the columns are not in host memory, only the indices are compared.

// minSamplesToCompare is the number of samples per rank needed to conclude that the ranks train on the same data,
// rather than matching by chance. It is also the maximum number of updates for which samples are checksummed.
const minSamplesToCompare = 8

// sampleChecksums holds running checksums of a rank's batches, used to detect ranks that train on identical samples.
type sampleChecksums struct {
	Rows    uint32
	Numbers uint32
	Columns [8]uint32 // checksums of the first 8 columns; 0 for absent columns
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
		fields := b.Layout.Fields()
		for i, field := range fields[:min(len(fields), len(s.Columns))] {
			s.Columns[i] = crc32.Update(s.Columns[i], castagnoli, b.Column(field.Name).Data)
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

// warnIfSameSamples logs a warning if the reports show that all ranks are training on the same samples. The check
// runs once, as soon as enough samples have been seen.
func (d *DDP[B]) warnIfSameSamples(reports []report) {
	if !d.shouldCompareSamples() || reports[0].samples.Rows < minSamplesToCompare {
		return
	}
	d.comparedSamples = true
	for _, r := range reports[1:] {
		if !r.samples.matches(reports[0].samples) {
			return
		}
	}
	d.warn("all ranks are training on the same sample indices; "+
		"if the ranks share a dataset, split it by setting Rank and World in the sampler or pipeline",
		"ranks", len(reports))
}
