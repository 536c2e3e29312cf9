package stream

import (
	"cmp"
	"context"
	"fmt"
	"slices"

	"golang.org/x/sync/errgroup"

	"github.com/shardfeed/shardfeed/pipeline/internal/bookmark"
)

// This file turns input rows into a section, which is a chunk of a stream's output. The input rows come from a window:
// consecutive rows of the files that are loaded and shuffled together. They are passed to the user's transform in
// batches, and each call returns a result with any number of documents. A section lists its output as pieces, each of
// which is a document or a range of its tokens.

// makeSection transforms some rows of a window, and returns their documents as a section that is not packed yet.
// w.selected lists the rows that need transforming, normally all, in shuffled order. The section takes the entries
// first to end-1 of that list.
func (s *Stream) makeSection(ctx context.Context, w *window, first, end int) (*section, error) {
	taken := w.selected.Slice(first, end)
	batches := slices.Collect(slices.Chunk(w.rowsAt(taken), s.transformBatchRows(w)))
	numRegular := len(batches)
	// After a resume with a change, such as a new transform, the window may have partial inputs: rows, or batches of
	// rows, whose output training has received only in part. The window's first section delivers the rest. Each
	// partial input gets its own batch, so that its documents can be identified.
	if first == 0 {
		for _, input := range w.partial {
			batches = append(batches, w.rowsAt(input.Positions.Within(0, len(w.shuffledRows))))
		}
	}
	results, err := s.transformAll(ctx, w, batches)
	if err != nil {
		return nil, err
	}

	sec := &section{
		Position:   w.start,
		windows:    []sectionWindow{{spans: w.Spans, taken: taken, remaining: w.selected.Slice(end, bookmark.NoLimit)}},
		windowEnd:  bookmark.EndOf(w.Spans),
		file:       s.files.Path(w.spanFiles[0]),
		inputRows:  end - first,
		inputBytes: w.Size * int64(end-first) / int64(w.Len()), // these rows' share of the window's bytes
		hash:       s.hash(results),
	}
	sec.Offset = first // where in the window the section begins
	for _, r := range results[:numRegular] {
		s.addAllDocuments(sec, r)
	}
	for i, r := range results[numRegular:] {
		s.addPendingDocuments(sec, r, w.partial[i])
	}
	if s.packing == nil {
		return sec, nil
	}

	// The remaining fields help to decide which documents are packed together.
	for _, r := range results {
		sec.outputBytes += r.bytes() - r.lateColumnBytes // omits the columns that the stream's first documents lacked
	}
	sec.shuffle = w.shuffle
	sec.firstWindowRows = w.Len()
	err = s.measureDocuments(sec)               // also counts the documents that Packing.Drop omits, in sec.tooLong
	sec.hash = addToHash(sec.hash, sec.tooLong) // so that a resume detects a change of Packing.Drop
	return sec, err
}

// transformAll calls the transform for each batch of rows, in parallel. Of several errors, it returns the earliest.
func (s *Stream) transformAll(ctx context.Context, w *window, batches [][]int) ([]*result, error) {
	results := make([]*result, len(batches))
	errs := make([]error, len(batches))
	workers := w.set.pace.Load().Workers
	group, untilFirstError := errgroup.WithContext(ctx)
	for i, rows := range batches {
		if errs[i] = workers.Acquire(untilFirstError, 1); errs[i] != nil {
			break
		}
		group.Go(func() error {
			defer workers.Release(1)
			results[i], errs[i] = s.transform(ctx, w, rows)
			s.stall.rows.Add(int64(len(rows))) // for progress reports
			if errs[i] == nil {
				errs[i] = s.conformColumns(results[i])
			}
			return errs[i]
		})
	}
	_ = group.Wait() // errs has the errors
	if err := cmp.Or(errs...); err != nil {
		return nil, s.explainOmittedColumn(w, err)
	}
	return results, nil
}

// addAllDocuments adds each document of a result to a section.
func (s *Stream) addAllDocuments(sec *section, r *result) {
	s.groupByInput(r)
	for row := range r.rows() {
		sec.pieces = append(sec.pieces, piece{result: r, row: row})
	}
}

// addPendingDocuments adds the undelivered output of a partial input to a section. r is the result of
// transforming that input again.
func (s *Stream) addPendingDocuments(sec *section, r *result, input bookmark.PartialInput) {
	r.wasPartlyDelivered = true
	// Don't trace each document to its input row: a later saved state must again treat the input's rows as one group.
	r.isUntraced = true
	pieces, numMissing := s.findPending(r, input)
	sec.pieces = append(sec.pieces, pieces...)
	sec.leftOut += numMissing // undelivered documents that can't be found in r are skipped
	// Warn only if a batch of rows had several undelivered documents, and all of them are skipped.
	isBatch := input.Positions.Size() > 1
	foundNone := len(pieces) == 0
	if isBatch && numMissing > 1 && foundNone {
		s.inputsWarning.Do(func() {
			s.warnResume(fmt.Sprintf("%s: the output of batched transform %s has changed since the state was saved, "+
				"so the rest of a partly read batch of documents is skipped to avoid duplicates; to prevent this in the future, %s",
				s.name, s.Name, reportInputsAdvice))
		})
	}
}

// findPending looks up the undelivered documents and pieces of input in r, by their fingerprints (hashes). It also
// returns the number of documents that it can't find there.
func (s *Stream) findPending(r *result, input bookmark.PartialInput) (pieces []piece, numMissing int) {
	fingerprints := make([]uint32, r.rows())
	for row := range fingerprints {
		fingerprints[row] = s.fingerprintOf(r, row)
	}
	rowOf := input.Identify(fingerprints) // the row in r of each saved document, or -1
	var missing bookmark.PartialInput     // the undelivered output that is not in r
	for document := range input.WholeDocuments.All() {
		if rowOf[document] < 0 {
			missing.WholeDocuments = bookmark.AppendRange(missing.WholeDocuments, document, document+1)
			continue
		}
		pieces = append(pieces, piece{result: r, row: rowOf[document]})
	}
	for _, saved := range input.Pieces {
		p := piece{result: r, row: rowOf[saved.Document], offset: saved.Offset, length: saved.Length}
		if p.row < 0 || p.offset+p.length > p.documentLength() { // the document is missing, or now too short
			missing.Pieces = append(missing.Pieces, saved)
			continue
		}
		pieces = append(pieces, p)
	}
	return pieces, missing.Documents() // counts a document once, even if several of its pieces are missing
}
