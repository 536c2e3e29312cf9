package streamstate

import (
	"cmp"
	"crypto/sha256"
	"fmt"
	"slices"
	"strings"

	"github.com/shardfeed/shardfeed/internal/engine/bookmark"
	"github.com/shardfeed/shardfeed/internal/engine/runstate"
	"github.com/shardfeed/shardfeed/internal/engine/view"
	"github.com/shardfeed/shardfeed/internal/rows/fingerprint"
)

// This file defines what a checkpoint records about each source of a run. A stream is read in lanes, which are parallel
// sequences of its files, and may be packed into rows of a fixed length.

// Source describes one data source in a checkpoint. It is either a stream or an indexed (random-access) dataset that is
// mixed with streams.
type Source struct {
	Name       string `json:"name,omitempty"`
	Path       string `json:"path"`  // the abbreviated path, used to match a source that has no name
	Properties string `json:"facts"` // the settings as text; only the packing settings may change

	Lanes  int             `json:"lanes,omitempty"`   // the number of lanes of a stream; an indexed dataset uses AutoLanes instead
	Digest *fileListDigest `json:"listing,omitempty"` // a digest of a stream's file list; nil for an indexed dataset

	// These fields of a stream were added in format stream/2.
	FullRows    bool `json:"full_rows,omitempty"`    // whether packing may combine several shuffle windows to reduce padding
	FirstLength int  `json:"first_length,omitempty"` // the original packed length, if it has changed
	// Resized maps the name of each replaced file to its sizes.
	Resized map[string]fileSizes `json:"resized,omitempty"`

	// These fields were added in format stream/3.
	EarlierLanes []int `json:"earlier_lanes,omitempty"` // the previous numbers of lanes, oldest first
	Repacked     bool  `json:"repacked,omitempty"`      // whether Packing.TooLong has changed

	// AutoLanes is set only for an indexed dataset with the order "streaming:auto", which also reads in lanes. It has
	// the number of lanes that was chosen for each dataset nested in the source.
	AutoLanes []int `json:"auto,omitempty"`

	fingerprint fingerprint.Source // stored in the cursor's prefix rather than in the JSON
}

// fileSizes holds a replaced file's original size and its size at the most recent resume. Files are still assigned to
// readers by original size, so that the assignment stays stable. It is stored as a JSON array.
type fileSizes [2]int64

// Indexes into a fileSizes array.
const (
	originalSize = 0
	lastSeenSize = 1
)

// HasChanged reports whether the stream's packing settings, lane count or file sizes have changed during the run. It
// cannot detect a changed transform, which requires running the transform.
func (s Source) HasChanged() bool {
	packingChanged := s.FirstLength > 0 || s.Repacked
	return packingChanged || len(s.Resized) > 0 || len(s.EarlierLanes) > 0
}

// needsFormat2 reports whether s requires checkpoint format "stream/2" or later. An older release would ignore the
// newer fields and produce different rows.
func (s Source) needsFormat2() bool { return s.FullRows || s.HasChanged() }

// LaneCountHistory returns the numbers of lanes (parallel readers) that the stream has used, oldest first and ending
// with the current one.
func (s Source) LaneCountHistory() []int { return append(slices.Clip(s.EarlierLanes), s.Lanes) }

// PackedLength returns the number of tokens in each of the stream's packed rows, or 0 if it is not packed.
func (s Source) PackedLength() int { return runstate.SplitFacts(s.Properties).PackedLength() }

// initialPackedLength returns the number of tokens per packed row when the stream was added to the run, or 0 if it is
// not packed.
func (s Source) initialPackedLength() int { return cmp.Or(s.FirstLength, s.PackedLength()) }

// Rows returns the number of rows in the source, or 0 if it is a stream.
func (s Source) Rows() int { return runstate.SplitFacts(s.Properties).Rows() }

// isValid reports whether s, as decoded from a checkpoint, is a well-formed description of a stream or an indexed
// dataset.
func (s Source) isValid() bool {
	if s.Digest == nil { // an indexed dataset
		return s.Lanes == 0 && !slices.ContainsFunc(s.AutoLanes, func(n int) bool { return n < 0 })
	}
	hasFiles := s.Digest.Files > 0 && len(s.Digest.Cells) > 0 // Cells holds the digest itself
	lanesInRange := slices.Min(s.LaneCountHistory()) > 0 && slices.Max(s.LaneCountHistory()) <= bookmark.MaxLanes
	return hasFiles && lanesInRange
}

// pathOf returns the path that identifies source in a checkpoint.
func pathOf(source view.Source) string { return source.Paths()[0] }

// describeSource returns a summary of source that is stored in checkpoints to detect changes. For a stream, it lists
// the settings. For a random-access dataset, it contains the row count and a checksum that covers the sampling order.
// slots and autoLanes are used only to build that order. saved is the summary in the checkpoint, or "".
func (cfg RunConfig) describeSource(source view.Source, slots int, autoLanes []int, saved string) (string, error) {
	properties := strings.Join(source.Properties(), ", ")
	if source.Stream() == nil {
		order, err := cfg.indexedSourceConfig(source, slots).BuildOrder(autoLanes)
		summarize := func(properties string) string {
			return fmt.Sprintf("%d rows in the order %.4x", source.Rows(), sha256.Sum256(fmt.Append(nil, properties, order)))
		}
		if saved == summarize(strings.Join(source.PropertiesWithAllSelections(), ", ")) {
			return saved, err
		}
		return summarize(properties), err
	}
	if cfg.Order == "sequential" {
		properties += ", not shuffled"
	}
	return properties, nil
}
