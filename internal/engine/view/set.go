package view

import (
	"fmt"
	"slices"
	"sync"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/engine/groups"
	"github.com/shardfeed/shardfeed/internal/rows/correction"
	"github.com/shardfeed/shardfeed/internal/rows/fingerprint"
	"github.com/shardfeed/shardfeed/sampler"
)

// Set is a view of a dataset: it numbers samples from 0, and maps each number to stored data. Sets form a tree with
// four kinds of node: leaves, selections, groupings and joins. A sample is a row, a packed row (the tokens of several
// documents) or a bucket (a group of rows of similar length).
type Set struct {
	numSamples int   // samples are numbered from 0 to numSamples-1
	sizes      Sizes // the number of samples in each shard

	// Exactly one of table, childIndex, plan and children is set, depending on the kind of node.
	table       *sourceTable  // for a leaf, the data
	childIndex  func(int) int // for a selection, maps each sample to a sample of child
	plan        *groups.Plan  // for a grouping, combines the rows of child into packed rows or buckets
	child       *Set          // the input of a selection or grouping
	children    []*Set        // for a join (Concat or Mix), the inputs, numbered end to end
	childStarts []int         // the first sample of each child

	// isFrozen marks a selection that Freeze has made from one epoch of child.
	isFrozen bool
	// isExplicitSelection marks the result of Select.
	isExplicitSelection bool
	// mayRepeat marks a selection that may contain a sample of child more than once.
	mayRepeat bool

	// source is the index of the outermost join's child that contains this set, or noSource.
	source int

	// weightedOrder is set by Weighted and Mix. It returns an order that samples by weight in each epoch, instead of
	// visiting every sample once.
	weightedOrder func(Orderer) (sampler.Order, error)
	// epochLength is the number of samples per epoch if the dataset is weighted, mixed or streamed. Other datasets use
	// numSamples.
	epochLength int
	// positiveWeightSamples is set by Weighted. It contains the samples whose weight is greater than 0.
	positiveWeightSamples *sampler.Allowed

	// plannedLength returns the length that a row had when it was packed or bucketed, to detect changes. It is
	// set only with custom data, because changes to files are detected elsewhere.
	plannedLength func(row int) float64

	// These fields are set only for a mixture.
	shares          []float64 // the fraction of samples drawn from each child
	weights         []int     // the shares as whole numbers
	hasFineWeights  bool      // see mixtureWeights and ShareAcrossEpochs
	roundedWeights  []int     // the weights that v0.13.0 used, if ShareAcrossEpochs has replaced them; see migrate.go
	names           []string  // the name of each child, or nil
	requestedLength int       // the epoch length that was passed to Mix, which may be 0

	imageCorrections []correction.Correction // see SetImageCorrections

	fingerprintOnce sync.Once
	fingerprint     fingerprint.Dataset // see Fingerprint

	inheritedFields
}

// noSource is the source index of a dataset that is not part of a mixture or concatenation.
const noSource = -1

// inheritedFields holds the state that a derived dataset inherits from its input.
type inheritedFields struct {
	name           string   // for messages
	properties     []string // identify the dataset in checkpoints; their wording must not change
	packing        *Packing // non-nil if the samples are packed rows
	tokensPerRow   float64  // the average number of tokens in a packed row
	isBucketed     bool     // whether samples are buckets
	sortedByLength bool     // whether neighboring buckets have similar lengths
	hasStreams     bool     // whether the set is a stream, or a mixture that contains one
	scatteredBy    string   // the operation after which consecutive samples no longer share a shard, or ""
}

// addProperty appends a formatted string, such as "100 rows", to the dataset's description. Checkpoints store the
// description so that a resumed run can detect that the dataset has changed.
func (s *Set) addProperty(format string, args ...any) {
	s.properties = append(slices.Clip(s.properties), fmt.Sprintf(format, args...)) // the child shares the slice
}

// sampleKind describes what the dataset consists of, such as "rows" or "packed rows of 512 tokens". Only datasets of
// the same kind can be concatenated or mixed.
func (s *Set) sampleKind() string {
	switch {
	case s.packing != nil && s.packing.Flatten:
		return fmt.Sprintf("flattened packed rows of %d tokens", s.packing.Length)
	case s.packing != nil:
		return fmt.Sprintf("packed rows of %d tokens", s.packing.Length)
	case s.isBucketed:
		return "buckets"
	}
	return "rows"
}

// errorf returns an error that begins with the name of the dataset.
func (s *Set) errorf(format string, args ...any) error {
	return fmt.Errorf("pipeline: %s: %w", s.name, fmt.Errorf(format, args...))
}

// warn reports a warning through the Options.Warn callback of the dataset's first source.
func (s *Set) warn(message string) { s.tables()[0].opts.Warn(message) }

// isWeightedOrMixed reports whether the dataset is sampled by weight, in which case each epoch may contain different
// samples.
func (s *Set) isWeightedOrMixed() bool { return s.weightedOrder != nil }

// Len returns the number of samples in an epoch.
func (s *Set) Len() int {
	if s.weightedOrder != nil || s.hasStreams {
		return s.epochLength
	}
	return s.numSamples
}

// inRange reports whether sample is a valid index into the dataset.
func (s *Set) inRange(sample int) bool { return 0 <= sample && sample < s.numSamples }

// checkRange returns an error if any of the sample indices is out of range.
func (s *Set) checkRange(samples []int) error {
	for _, sample := range samples {
		if !s.inRange(sample) {
			err := fmt.Errorf("index is out of range: the dataset has %d %s", s.numSamples, s.sampleKind())
			return &batch.SampleError{Sample: sample, Err: err}
		}
	}
	return nil
}

// An Orderer builds the order that the user has chosen, such as a shuffle, over all samples of a set. A mixture calls
// the Orderer once for each source.
type Orderer func(*Set) (sampler.Order, error)

// Order returns the dataset's sampling order. It calls orderer for the parts that are not sampled by weight.
func (s *Set) Order(orderer Orderer) (sampler.Order, error) {
	if s.weightedOrder != nil {
		return s.weightedOrder(orderer)
	}
	return orderer(s)
}

// ScatteredBy describes the operation after which consecutive samples no longer share a shard, or returns "" if there
// is no such operation.
func (s *Set) ScatteredBy() string { return s.scatteredBy }
