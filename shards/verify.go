package shards

import (
	"github.com/shardfeed/shardfeed/internal/storage"
	"github.com/shardfeed/shardfeed/internal/storage/verify"
)

// Problem describes an error that [Verify] found in a file.
type Problem struct {
	File  string
	Batch int // the record batch, counted from 0, or -1 if it is unknown
	Err   error
}

// String returns the file, the record batch if it is known, and the error.
func (p Problem) String() string { return verify.Problem(p).String() }

// Verified counts the files and rows that Verify has read.
type Verified struct{ Files, Bad, Rows int }

// Verify checks the integrity of a dataset by reading all of it. It accepts the same paths as [Open]. It calls report
// once for each bad file: one that is malformed, does not match its header or index, or has a column that
// Table cannot read. Verify caches nothing. It returns an error if it finds no data.
//
// If decode is not nil, it is called concurrently for each encoded image, and a file is bad if decode fails for
// any of its images. A typical decode function calls images.Decoder.Decode.
func Verify(path string, decode func(image []byte) error, report func(Problem)) (Verified, error) {
	sum, err := verify.Dataset(path, storage.Options{}, decode, func(p verify.Problem) { report(Problem(p)) })
	return Verified(sum), err
}
