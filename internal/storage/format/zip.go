package format

import (
	"archive/zip"
	"context"
	"errors"
	"io"
)

// Zip is an open zip archive.
type Zip struct {
	*zip.Reader
	io.Closer
}

// zipMagic is the signature of a local file header, with which a zip archive starts.
const zipMagic = "PK\x03\x04"

var errNoZipDirectory = errors.New("the file doesn't end with a valid zip directory, " +
	"so it is probably truncated or its writer wasn't closed; copy or write it again")

// OpenZip opens the file as a zip archive.
func (f *File) OpenZip(ctx context.Context) (Zip, error) {
	r, size, err := f.Open(ctx)
	if err != nil {
		return Zip{}, err
	}
	z, err := zip.NewReader(r, size)
	if errors.Is(err, zip.ErrFormat) && MatchesMagic(r, zipMagic) {
		err = errNoZipDirectory
	}
	if err != nil {
		return Zip{}, errors.Join(f.Err(ExplainEOF(err)), r.Close())
	}
	return Zip{z, r}, nil
}

// A MemberRange selects consecutive members of a zip archive. Indexes store it, so the order of folder.Archive.Members
// must not change.
type MemberRange struct {
	Archive int `json:"archive"` // the archive's position among the dataset's files
	First   int `json:"first"`   // the position of the first member in folder.Archive.Members
	Count   int `json:"count"`
	Depth   int `json:"depth"` // the number of directories in each member's path that precede its class directory
}

// Precedes reports whether next can be appended to r.
func (r MemberRange) Precedes(next MemberRange) bool {
	return r.Archive == next.Archive && r.First+r.Count == next.First && r.Depth == next.Depth
}
