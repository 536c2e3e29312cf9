package view

import (
	"crypto/sha256"
	"encoding/binary"
	"fmt"
	"iter"
	"math"
	"slices"

	"github.com/shardfeed/shardfeed/pipeline/internal/groups"
	"github.com/shardfeed/shardfeed/sampler"
)

// Set is a view of a dataset: it numbers samples from 0, and maps each number to stored data. Sets form a tree,
// in which each node sets exactly one of table, plan, pick and children. See the package comment.
type Set struct {
	table       *table        // the data of a leaf
	plan        *groups.Plan  // groups the rows of child into packed rows or buckets
	pick        func(int) int // for a selection, maps each sample to a sample of child
	child       *Set          // the input of plan or pick
	children    []*Set        // the inputs of a join (Concat or Mix), numbered end to end
	childStarts []int         // the first sample of each child

	source int // which child of the topmost join this set lies in, or -1: see batch.Batch.Sources

	n     int // the samples are numbered from 0 to n-1
	sizes Sizes

	// draw is set after Weighted or Mix. It returns an order that draws length samples per epoch, instead of
	// reading each sample once.
	draw   func(Orderer) (sampler.Order, error)
	length int
	// drawableSamples is set after Weighted. It tells which samples have a weight above 0.
	drawableSamples *sampler.Allowed

	// plannedLength returns the length that a row had when it was packed or bucketed, to detect changes. It is
	// set only with custom data, because changes to files are detected elsewhere.
	plannedLength func(row int) float64

	// These fields are set only for a mixture.
	shares      []float64 // the fraction of samples drawn from each child
	weights     []int     // the shares as whole numbers
	names       []string  // the name of each child, or nil
	givenLength int       // the argument of Mix, which may be 0

	traits
}

// Sizes lists the number of samples in each shard, and in each unit of downloading: see shards.Table.Units.
type Sizes struct{ Shards, Units []int }

func oneShard(n int) Sizes { return Sizes{[]int{n}, []int{n}} }

// picked returns the sizes after an ascending selection. below(end) must return the number of selected rows
// before row end.
// For example, selecting rows 2, 3 and 15 from shards of sizes [10, 10] gives the sizes [2, 1].
func (s Sizes) picked(below func(end int) int) Sizes {
	countIn := func(shards []int) (counts []int) {
		bounds := starts(shards)
		for i := range shards {
			counts = append(counts, below(bounds[i+1])-below(bounds[i]))
		}
		return counts
	}
	return Sizes{countIn(s.Shards), countIn(s.Units)}
}

// traits are the properties that a set inherits from its child.
type traits struct {
	name         string   // for messages
	facts        []string // strings that identify the set in saved cursors; their wording must not change
	packing      *Packing // non-nil if the samples are packed rows
	tokensPerRow float64  // the average number of tokens in a packed row
	buckets      bool     // whether samples are buckets
	sorted       bool     // whether neighbouring buckets have similar lengths
	streams      bool     // whether the set is a stream, or a mixture that contains one
	scatteredBy  string   // the operation that has destroyed shard locality, or ""
}

// withFact returns a copy of t with one more fact, formatted as by fmt.Sprintf.
func (t traits) withFact(fact string, args ...any) traits {
	t.facts = append(slices.Clip(t.facts), fmt.Sprintf(fact, args...))
	return t
}

// sampleKind says what the samples are. Only sets of the same kind can be joined.
func (t traits) sampleKind() string {
	if t.packing != nil && t.packing.Flatten {
		return fmt.Sprintf("flattened packed rows of %d tokens", t.packing.Length)
	}
	if t.packing != nil {
		return fmt.Sprintf("packed rows of %d tokens", t.packing.Length)
	}
	if t.buckets {
		return "buckets"
	}
	return "rows"
}

// errorf returns an error that begins with the name of the dataset.
func (t traits) errorf(format string, args ...any) error {
	return fmt.Errorf("pipeline: %s: %w", t.name, fmt.Errorf(format, args...))
}

// Orderer returns the order that the user has chosen, such as a shuffle, for a set that doesn't draw its
// samples. A mixture calls it for each source.
type Orderer func(*Set) (sampler.Order, error)

// isWeightedOrMixed reports whether the set has a draw function, which chooses different samples in each epoch.
func (s *Set) isWeightedOrMixed() bool { return s.draw != nil }

// Len returns the number of samples in an epoch.
func (s *Set) Len() int {
	if s.draw != nil || s.streams {
		return s.length
	}
	return s.n
}

// Order returns the order of an epoch.
func (s *Set) Order(orderer Orderer) (sampler.Order, error) {
	if s.draw != nil {
		return s.draw(orderer)
	}
	return orderer(s)
}

// Scattered names an operation that makes a rank read from all shards, or is "".
func (s *Set) Scattered() string { return s.scatteredBy }

// find walks down to the leaf or the grouping that has a sample. It returns that set, and the number of
// the sample there.
func (s *Set) find(sample int) (*Set, int) {
	for {
		switch {
		case s.pick != nil:
			s, sample = s.child, s.pick(sample)
		case s.children != nil:
			i := intervalIndex(s.childStarts, sample)
			s, sample = s.children[i], sample-s.childStarts[i]
		default:
			return s, sample
		}
	}
}

// markSources sets Set.source in this set and its descendants. Pass -1 at the root. It reports whether any of
// the sets is a join.
func (s *Set) markSources(source int) bool {
	s.source = source
	for i, child := range s.children {
		if source < 0 { // s is the outermost join, whose children are the sources
			child.markSources(i)
		} else {
			child.markSources(source)
		}
	}
	if s.children != nil {
		return true
	}
	return s.child != nil && s.child.markSources(source)
}

// collect returns the topmost sets that satisfy keep, from left to right. It includes s itself.
func (s *Set) collect(keep func(*Set) bool) (sets []*Set) {
	if keep(s) {
		return []*Set{s}
	}
	if s.child != nil {
		return s.child.collect(keep)
	}
	for _, child := range s.children {
		sets = append(sets, child.collect(keep)...)
	}
	return sets
}

// tables returns the tables of all leaves, from left to right.
func (s *Set) tables() (tables []*table) {
	for _, leaf := range s.collect(func(s *Set) bool { return s.table != nil }) {
		tables = append(tables, leaf.table)
	}
	return tables
}

// warn passes a message to the user. The set must have files.
func (s *Set) warn(message string) { s.tables()[0].opts.Warn(message) }

// intervalIndex returns the index of the last start that is at most x, or -1.
// For example, with the starts [0, 3, 53], x = 7 lies in interval 1.
func intervalIndex(starts []int, x int) int {
	next, _ := slices.BinarySearch(starts, x+1)
	return next - 1
}

// starts returns the prefix sums of counts: [3, 50] gives [0, 3, 53].
func starts(counts []int) []int {
	sums := make([]int, len(counts)+1)
	for i, n := range counts {
		sums[i+1] = sums[i] + n
	}
	return sums
}

func sumOf(counts []int) (sum int) {
	for _, n := range counts {
		sum += n
	}
	return sum
}

// digest returns a hash of numbers.
func digest[T int | int32 | float64](numbers []T) string { return digestOf(slices.Values(numbers)) }

// digestOf is like digest, but takes an iterator.
func digestOf[T int | int32 | float64](numbers iter.Seq[T]) string {
	hash := sha256.New()
	buffer := make([]byte, 0, 4096)
	for x := range numbers {
		buffer = binary.NativeEndian.AppendUint64(buffer, math.Float64bits(float64(x)))
		if len(buffer) == cap(buffer) {
			hash.Write(buffer)
			buffer = buffer[:0]
		}
	}
	hash.Write(buffer)
	return fmt.Sprintf("%.8x", hash.Sum(nil))
}
