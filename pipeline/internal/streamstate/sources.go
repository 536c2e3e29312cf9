package streamstate

import (
	"cmp"
	"crypto/sha256"
	"fmt"
	"slices"
	"strings"

	"github.com/shardfeed/shardfeed/pipeline/internal/bookmark"
	"github.com/shardfeed/shardfeed/pipeline/internal/runstate"
	"github.com/shardfeed/shardfeed/pipeline/internal/view"
)

// This file defines what a saved state records about each source of a run. A stream is read in lanes, which are
// parallel sequences of its files, and may be packed into rows of a fixed length.

// Source is the saved description of a stream, or of a counted dataset (one whose row count is known) that is
// mixed with streams.
type Source struct {
	Name  string `json:"name,omitempty"`
	Path  string `json:"path"`  // the abbreviated path, used to match a source that has no name
	Facts string `json:"facts"` // the settings as text; only the packing settings may change

	Lanes   int             `json:"lanes,omitempty"`   // the number of lanes of a stream; a counted dataset uses AutoLanes instead
	Listing *fileListDigest `json:"listing,omitempty"` // a fingerprint of a stream's files; nil for a counted dataset

	// These fields of a stream were added in format stream/2.
	FullRows    bool `json:"full_rows,omitempty"`    // whether packing may combine several shuffle windows to reduce padding
	FirstLength int  `json:"first_length,omitempty"` // the original packed length, if it has changed
	// Resized has the sizes of each file that was replaced, by its name.
	Resized map[string]fileSizes `json:"resized,omitempty"`

	// These fields were added in format stream/3.
	EarlierLanes []int `json:"earlier_lanes,omitempty"` // the previous numbers of lanes, oldest first
	Repacked     bool  `json:"repacked,omitempty"`      // whether Packing.TooLong has changed

	// AutoLanes is set only for a counted dataset with the order "streaming:auto", which also reads in lanes. It has
	// the number of lanes that was chosen for each dataset nested in the source.
	AutoLanes []int `json:"auto,omitempty"`
}

// fileSizes has two sizes of a replaced file: the original one, and the one at the last resume. Files are still
// assigned to lanes by the original size, so that no file moves to a different lane. It is stored as a JSON array.
type fileSizes [2]int64

// The indexes in a fileSizes.
const (
	originalSize = 0
	lastSeenSize = 1
)

// HasChanged reports whether the packing or the lanes of a stream have changed, or a file was replaced.
// A changed transform is not visible here. It is only detected by running the transform.
func (s Source) HasChanged() bool {
	packingChanged := s.FirstLength > 0 || s.Repacked
	return packingChanged || len(s.Resized) > 0 || len(s.EarlierLanes) > 0
}

// needsFormat2 reports whether the source needs at least the format stream/2. An older release would ignore
// the fields that were added since, and produce different rows.
func (s Source) needsFormat2() bool { return s.FullRows || s.HasChanged() }

// AllLanes returns each number of lanes that a stream has had.
func (s Source) AllLanes() []int { return append(slices.Clip(s.EarlierLanes), s.Lanes) }

// PackedLength returns the length of a stream's packed rows, or 0.
func (s Source) PackedLength() int { return runstate.SplitFacts(s.Facts).PackedLength() }

// initialPackedLength returns the packed length with which a stream began, or 0.
func (s Source) initialPackedLength() int { return cmp.Or(s.FirstLength, s.PackedLength()) }

// Rows returns the rows of a dataset, or 0 for a stream.
func (s Source) Rows() int { return runstate.SplitFacts(s.Facts).Rows() }

// isValid reports whether a decoded source is either a well-formed stream or a well-formed counted dataset.
func (s Source) isValid() bool {
	if s.Listing == nil { // a counted dataset
		return s.Lanes == 0 && !slices.ContainsFunc(s.AutoLanes, func(n int) bool { return n < 0 })
	}
	hasFiles := s.Listing.Files > 0 && len(s.Listing.Cells) > 0 // Cells holds the fingerprint itself
	lanesInRange := slices.Min(s.AllLanes()) > 0 && slices.Max(s.AllLanes()) <= bookmark.MaxLanes
	return hasFiles && lanesInRange
}

// pathOf returns the value for Source.Path.
func pathOf(source view.Source) string { return source.Paths()[0] }

// describeSource returns the text for Source.Facts: a stream's settings, or a counted dataset's row count and a checksum
// of its settings and order. slots is the run's initial number of slots, for which that order is built.
func (d Data) describeSource(source view.Source, slots int, autoLanes []int) (string, error) {
	properties := strings.Join(source.Facts(), ", ")
	if source.Stream() == nil {
		order, err := d.indexedData(source, slots).OrderWith(autoLanes)
		return fmt.Sprintf("%d rows in the order %.4x", source.Rows(), sha256.Sum256(fmt.Append(nil, properties, order))), err
	}
	if d.Order == "sequential" {
		properties += ", not shuffled"
	}
	return properties, nil
}
