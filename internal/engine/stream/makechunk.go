package stream

import (
	"cmp"
	"context"
	"fmt"
	"slices"

	"golang.org/x/sync/errgroup"

	"github.com/shardfeed/shardfeed/internal/engine/bookmark"
)

// This file turns input rows into a chunk of a stream's output. The input rows come from a window: consecutive rows of
// the files that are loaded and shuffled together. They are passed to the user's transform in batches, and each call
// returns any number of documents. A chunk lists its output as pieces, each of which is a document or a range of its
// tokens.

// makeChunk runs the user's transform on a slice of the shuffle window w and returns the resulting documents, not yet
// packed. [first, end) indexes the window's selected rows in shuffled order.
func (s *Stream) makeChunk(ctx context.Context, w *shuffleWindow, first, end int) (*outputChunk, error) {
	positions := w.selected.Slice(first, end)
	batches := slices.Collect(slices.Chunk(w.rowsAt(positions), s.transformBatchRows(w)))
	numRegular := len(batches)
	// After a resume with a changed stream (for example, a new transform), the window may have partial inputs: rows, or
	// batches of rows, whose output training has received only in part. The window's first chunk delivers the rest.
	// Each partial input gets its own batch, so that its documents can be identified.
	if first == 0 {
		for _, input := range w.partial {
			batches = append(batches, w.rowsAt(input.Positions.Clip(0, len(w.shuffledRows))))
		}
	}
	outputs, err := s.transformAll(ctx, w, batches)
	if err != nil {
		return nil, err
	}

	chunk := &outputChunk{
		Position:   w.start,
		windows:    []chunkWindow{{spans: w.Spans, transformed: positions, remaining: w.selected.Slice(end, bookmark.NoLimit)}},
		windowEnd:  bookmark.EndOf(w.Spans),
		file:       s.files.Path(w.spanFiles[0]),
		inputRows:  end - first,
		inputBytes: w.Size * int64(end-first) / int64(w.Len()), // these rows' share of the window's bytes
		hash:       s.hashOutputs(outputs),
	}
	chunk.Offset = first // where in the window the chunk begins
	for _, r := range outputs[:numRegular] {
		s.addAllDocuments(chunk, r)
	}
	for i, r := range outputs[numRegular:] {
		s.addPendingDocuments(chunk, r, w.partial[i])
	}
	if s.packing == nil {
		return chunk, nil
	}

	// The remaining fields help to decide which documents are packed together.
	for _, r := range outputs {
		chunk.outputBytes += r.bytes() - r.lateColumnBytes // omits the columns that the stream's first documents lacked
	}
	chunk.permutation = w.permutation
	chunk.firstWindowRows = w.Len()
	err = s.measureDocuments(chunk)                   // also counts the documents that Packing.Drop omits, in chunk.tooLong
	chunk.hash = addToHash(chunk.hash, chunk.tooLong) // so that a resume detects a change of Packing.Drop
	return chunk, err
}

// transformAll runs the user's transform on each batch in parallel. A batch is a list of row indexes into w. If several
// calls fail, transformAll returns the error of the earliest batch.
func (s *Stream) transformAll(ctx context.Context, w *shuffleWindow, batches [][]int) ([]*transformOutput, error) {
	outputs := make([]*transformOutput, len(batches))
	errs := make([]error, len(batches))
	workers := w.set.buffering.Load().Workers
	group, untilFirstError := errgroup.WithContext(ctx)
	for i, rows := range batches {
		if errs[i] = workers.Acquire(untilFirstError, 1); errs[i] != nil {
			break
		}
		group.Go(func() error {
			defer workers.Release(1)
			outputs[i], errs[i] = s.transform(ctx, w, rows, false)
			s.stall.rows.Add(int64(len(rows))) // for progress reports
			if errs[i] == nil {
				errs[i] = s.normalizeColumns(outputs[i])
			}
			return errs[i]
		})
	}
	_ = group.Wait() // the errors are collected in errs
	if err := cmp.Or(errs...); err != nil {
		return nil, s.explainOmittedColumn(w, err)
	}
	return outputs, nil
}

// addAllDocuments appends every document in output to chunk and records which input row produced it.
func (s *Stream) addAllDocuments(chunk *outputChunk, output *transformOutput) {
	s.groupByInput(output)
	for row := range output.rows() {
		chunk.pieces = append(chunk.pieces, documentPiece{output: output, row: row})
	}
}

// addPendingDocuments appends to chunk the documents that training had not yet received when a checkpoint was saved.
// savedInput identifies them by hash, and output is the result of transforming the same input rows again. Documents
// that are no longer in output are counted as skipped.
func (s *Stream) addPendingDocuments(chunk *outputChunk, output *transformOutput, savedInput bookmark.PartialInput) {
	output.wasPartlyDelivered = true
	// Don't trace each document to its input row: a later checkpoint must again treat the input's rows as one group.
	output.isUntraced = true
	pieces, numMissing := s.findPendingPieces(output, savedInput)
	chunk.pieces = append(chunk.pieces, pieces...)
	chunk.skipped += numMissing // undelivered documents that cannot be found in output are skipped
	// Warn only if a batch of rows had several undelivered documents, and all of them are skipped.
	isBatch := savedInput.Positions.Size() > 1
	foundNone := len(pieces) == 0
	if isBatch && numMissing > 1 && foundNone {
		s.inputsWarning.Do(func() {
			s.warnResume(fmt.Sprintf("%s: the output of batched transform %s has changed since the state was saved, "+
				"so the rest of a partly read batch of documents is skipped to avoid duplicates; to prevent this in the future, %s",
				s.name, s.Name, reportInputsAdvice))
		})
	}
}

// findPendingPieces finds the documents, or pieces of documents, that training had not yet received when a checkpoint
// was saved. savedInput identifies them by hash, and output is the result of transforming the same input rows again. It
// returns the pieces found in output and the number of documents that are no longer there.
func (s *Stream) findPendingPieces(output *transformOutput, savedInput bookmark.PartialInput) (pieces []documentPiece, numMissing int) {
	fingerprints := make([]uint32, output.rows())
	for row := range fingerprints {
		fingerprints[row] = s.hashDocument(output, row)
	}
	rowOf := savedInput.MatchDocuments(fingerprints) // the row in output of each saved document, or -1
	var missing bookmark.PartialInput                // the undelivered documents and pieces that were not found
	for document := range savedInput.WholeDocuments.All() {
		if rowOf[document] < 0 {
			missing.WholeDocuments = bookmark.AppendRange(missing.WholeDocuments, document, document+1)
			continue
		}
		pieces = append(pieces, documentPiece{output: output, row: rowOf[document]})
	}
	for _, saved := range savedInput.Pieces {
		p := documentPiece{output: output, row: rowOf[saved.Document], offset: saved.Offset, length: saved.Length}
		if p.row < 0 || p.offset+p.length > p.documentLength() { // the document is missing, or now too short
			missing.Pieces = append(missing.Pieces, saved)
			continue
		}
		pieces = append(pieces, p)
	}
	return pieces, missing.NumPendingDocuments() // counts a document once, even if several of its pieces are missing
}
