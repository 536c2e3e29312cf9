package folder

import (
	"bytes"
	"compress/gzip"
	"context"
	"errors"
	"fmt"
	"io"

	"github.com/shardfeed/shardfeed/shards/internal/format"
	"github.com/shardfeed/shardfeed/shards/internal/source"
)

// readWhole reads a file into memory, which has its listed size. The result has other memory if
// the file is stored with Content-Encoding: gzip.
func readWhole(ctx context.Context, f source.File, memory []byte) ([]byte, error) {
	content, err := readListed(ctx, f, memory)
	if errors.Is(err, source.ErrDecoded) {
		f, err = source.Measure(ctx, f)
		if err != nil {
			return nil, err
		}
		content, err = readListed(ctx, f, make([]byte, min(f.Size, format.MaxBlockBytes+1)))
	}
	// No medium and no text begins like gzip, except by chance in raw samples.
	if err != nil || !format.IsGzip(content) || !source.IsRemote(f.Name) || format.Uncompressed(f.Name) != f.Name {
		return content, err
	}
	z, err := gzip.NewReader(bytes.NewReader(content))
	if err != nil {
		return content, nil
	}
	content, err = io.ReadAll(io.LimitReader(z, format.MaxBlockBytes+1)) // Rows.Set refuses more
	if err != nil {
		return nil, fmt.Errorf("%s: gzip data is corrupt: %w", f.Name, format.Truncated(err))
	}
	return content, nil
}

// readListed fills content from the start of a file, and returns it.
func readListed(ctx context.Context, f source.File, content []byte) ([]byte, error) {
	r, err := source.Open(ctx, f)
	if err != nil {
		return nil, err
	}
	defer r.Close()
	n, err := r.ReadAt(content, 0)
	if err != nil && !errors.Is(err, io.EOF) {
		return nil, err
	}
	if n < len(content) {
		return nil, (&format.File{File: f}).Err(format.Truncated(err))
	}
	return content, nil
}
