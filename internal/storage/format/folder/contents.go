package folder

import (
	"bytes"
	"compress/gzip"
	"context"
	"errors"
	"fmt"
	"io"

	"github.com/shardfeed/shardfeed/internal/platform/memory"
	"github.com/shardfeed/shardfeed/internal/storage/format"
	"github.com/shardfeed/shardfeed/internal/storage/source"
)

// readFile reads all of f into buf, whose length must be f.Size, and returns the contents. If the file is stored with
// Content-Encoding: gzip, it returns the decompressed contents in a new buffer.
func readFile(ctx context.Context, f source.File, buf []byte) ([]byte, error) {
	content, err := readFull(ctx, f, buf)
	if errors.Is(err, source.ErrDecompressed) {
		f, err = source.Measure(ctx, f)
		if err != nil {
			return nil, err
		}
		if buf, err = format.ReuseOrReserve(nil, int(min(f.Size, format.MaxBlockBytes+1))); err != nil {
			return nil, fmt.Errorf("%s: %w", f.Name, err)
		}
		content, err = readFull(ctx, f, buf)
	}
	// Media and text files never start with the gzip magic number, except by chance in raw sample data.
	isRemoteGzip := err == nil && format.IsGzip(content) && source.IsRemote(f.Name)
	if !isRemoteGzip || format.TrimCompression(f.Name) != f.Name {
		return content, err
	}
	z, err := gzip.NewReader(bytes.NewReader(content))
	if err != nil {
		return content, nil
	}
	content, err = format.ReadValue(z, nil)
	if errors.Is(err, memory.ErrInsufficient) {
		return nil, fmt.Errorf("%s: %w", f.Name, err)
	} else if err != nil {
		return nil, fmt.Errorf("%s: gzip data is corrupt: %w", f.Name, format.ExplainEOF(err))
	}
	return content, nil
}

// readFull reads exactly len(content) bytes from the start of f into content, and returns content.
func readFull(ctx context.Context, f source.File, content []byte) ([]byte, error) {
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
		return nil, (&format.File{File: f}).Err(format.ExplainEOF(err))
	}
	return content, nil
}
