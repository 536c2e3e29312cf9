package format

import (
	"archive/zip"
	"context"
	"errors"
	"io"
)

// Zip is an open archive.
type Zip struct {
	*zip.Reader
	io.Closer
}

// OpenZip opens the file as a zip archive.
func (f *File) OpenZip(ctx context.Context) (Zip, error) {
	r, size, err := f.Open(ctx)
	if err != nil {
		return Zip{}, err
	}
	z, err := zip.NewReader(r, size)
	if err != nil {
		return Zip{}, errors.Join(f.Err(err), r.Close())
	}
	return Zip{z, r}, nil
}
