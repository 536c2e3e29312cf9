package trainer

import (
	"encoding/binary"
	"hash/crc32"
	"reflect"

	"github.com/shardfeed/shardfeed/batch"
)

// A sampler without Rank and World gives every rank the same samples. The run
// looks normal, but gains nothing from its ranks. To notice that, the reports of
// the first updates have checksums of the batches so far.
//
// Equal sample numbers are not enough, since each rank may have files of its own.
// Equal batches are too much, since each rank may augment in its own way. So ranks
// have the same samples if the numbers and at least one column are equal. If the
// host can't read the columns, the numbers decide.

// enoughSamples is the number of a rank's samples that are not equal by chance.
// It also limits the number of updates that have checksums.
const enoughSamples = 8

// sampleSums has checksums of the batches of a rank.
type sampleSums struct {
	Rows    uint32
	Numbers uint32
	Columns [8]uint32 // of the first columns; 0 if there is none
}

// comparesSamples reports whether the running update has sampleSums.
func (d *DDP[B]) comparesSamples() bool {
	return d.group.Size() > 1 && !d.comparedSamples && d.stats.Updates < enoughSamples
}

// add adds a batch, if that is a batch.Step or has one in its field Step.
func (s *sampleSums) add(b any) {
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

// stepOf returns the step of a batch, or the zero Step if it has none.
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

// same reports whether two ranks had the same samples.
func (s sampleSums) same(other sampleSums) bool {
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

// compareSamples warns if all ranks have had the same samples.
func (d *DDP[B]) compareSamples(all []report) {
	if !d.comparesSamples() || all[0].samples.Rows < enoughSamples {
		return
	}
	d.comparedSamples = true
	for _, r := range all[1:] {
		if !r.samples.same(all[0].samples) {
			return
		}
	}
	d.warn("all ranks are training on the same sample indices; "+
		"if the ranks share a dataset, split it by setting Rank and World in the sampler or pipeline",
		"ranks", len(all))
}
