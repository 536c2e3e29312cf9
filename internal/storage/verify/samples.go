package verify

import (
	"context"
	"errors"
	"slices"

	"github.com/shardfeed/shardfeed/internal/storage/format"
	"github.com/shardfeed/shardfeed/internal/storage/note"
	"github.com/shardfeed/shardfeed/internal/storage/source"
)

// isFaultOfOneSample reports whether err, the error of reading p, concerns only one of the many files of p. After an
// outage, reading the other files would only repeat the wait.
func isFaultOfOneSample(p format.Part, err error) bool {
	_, namesFile := errors.AsType[*format.FileError](err)
	return namesFile && p.Slice != nil && p.Rows > 1 && !source.IsOutage(err)
}

// verifyInSlices verifies a part whose read has failed with err at one of its files. It reads ever smaller slices of
// the part, so that it reports every bad file, and counts the rows of the others.
func (v *verifier) verifyInSlices(ctx context.Context, notes note.Sink, path string, p format.Part, err error, decodeImage func([]byte) error) {
	const numSlices = 16
	var pieces []format.Part
	for first, size := 0, (p.Rows+numSlices-1)/numSlices; first < p.Rows; first += size {
		pieces = append(pieces, p.Slice(first, min(size, p.Rows-first)))
	}
	results := decodeParts(ctx, notes, path, pieces, decodeImage)
	for i, r := range results {
		v.recordResult(ctx, notes, path, pieces[i], r, decodeImage)
	}
	if !slices.ContainsFunc(results, func(r partResult) bool { return r.err != nil }) { // the failure was temporary
		v.reportBad(failedFile(p, err), err)
	}
}

// failedFile returns the name of the file that caused err, the error of reading p.
func failedFile(p format.Part, err error) string {
	if e, ok := errors.AsType[*format.FileError](err); ok {
		return e.File
	}
	return p.Name
}
