package pipeline

import (
	"github.com/shardfeed/shardfeed/internal/base/mirror"
	"github.com/shardfeed/shardfeed/internal/engine"
	"github.com/shardfeed/shardfeed/sampler"
)

// Consumption reports how much of one source all ranks have consumed since the run began. A count is -1 if it
// cannot be determined from the cursors.
type Consumption struct {
	Name string // the name of the source, or "" if it has none
	// Rows is the number of rows delivered, or of packed rows if the source is packed. It excludes rows that pad
	// the last step of an epoch.
	Rows int
	// Passes is the number of complete passes over the source, which may differ from the number of epochs. For a
	// [Stream], it is the count of the slowest lane (see Streaming.Lanes).
	Passes int

	// Packed reports whether the source is a packed Stream. Only then are Tokens and Padding set.
	// Tokens doesn't include the padding.
	Packed          bool
	Tokens, Padding int

	// Changed reports whether the source is a Stream whose transform, packed length, files or lanes have changed.
	// LeftOut is the number of documents that these changes have left out, whole or in part.
	Changed bool
	LeftOut int
	// TooLong is the number of documents that Packing.TooLong has dropped. In a Stream, a document counts once
	// the first row of its shuffle window has been delivered. For other sources, it is the total for the whole
	// source, or 0 if the source is mixed with a Stream.
	TooLong int
}

// Consumed reports how much of each source a run has consumed, without opening any data. Pass the cursors that
// all ranks saved after the same step, or the result of [JoinCursors].
//
// The result includes removed sources. Named sources are listed in the order in which they were added. Unnamed
// sources are listed in the order of the current mixture, as in batch.Batch.Sources, followed by the removed
// ones.
//
// Without a [Stream], one cursor is enough. Such a cursor records only a position, so all rows before that position
// count, including skipped and dropped ones.
//
// With a Stream, skipped steps do not count, nor do batches that a pinned.Feeder or loader.Map prefetched
// and then discarded. However, after a Map that yields a type other than *batch.Batch, the items that later
// stages prefetched do count. Tokens is -1 if the run was started by a release that did not
// count tokens, or was ever resumed without the cursors of all ranks.
func Consumed(cursors ...sampler.Cursor) ([]Consumption, error) {
	counts, err := engine.Consumed(cursors...)
	return mirror.To[[]Consumption](counts), err
}

// JoinCursors merges the cursors that all ranks saved after the same step. With the merged cursor, each lane of
// a [Stream] resumes directly at its current shuffle window.
//
// Resuming from a single rank's cursor yields the same rows, but is slower, because the other ranks must
// transform all their earlier rows again. A stream that has changed resumes exactly only from the merged cursor.
func JoinCursors(cursors ...sampler.Cursor) (sampler.Cursor, error) {
	return engine.JoinCursors(cursors...)
}
