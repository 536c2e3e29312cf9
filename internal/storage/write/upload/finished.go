package upload

import (
	"context"
	"strings"

	"github.com/shardfeed/shardfeed/internal/storage/index/manifest"
)

// ReadFile returns the content of a file written by Join. name is relative to url. The content is valid only if the
// output is finished. If the file does not exist, the error wraps fs.ErrNotExist.
func ReadFile(ctx context.Context, session *Session, url, name string) ([]byte, error) {
	out, err := parseOutput(url)
	if err != nil {
		return nil, err
	}
	return out.get(session.sourceContext(ctx), name)
}

// Size is the size of a table.
type Size struct {
	Rows, Shards int
	Bytes        int64 // the total size of the objects in the table's directory
}

// SizeOf returns the size of the finished table at url. It downloads no shard.
func SizeOf(ctx context.Context, session *Session, url string) (Size, error) {
	out, err := parseOutput(url)
	if err != nil {
		return Size{}, err
	}
	ctx = session.sourceContext(ctx)
	text, err := out.get(ctx, manifest.Name)
	if err != nil {
		return Size{}, err
	}
	index, err := manifest.Parse(out.url(manifest.Name), text)
	if err != nil {
		return Size{}, err
	}
	found, err := out.list(ctx, "")
	if err != nil {
		return Size{}, err
	}
	size := Size{Shards: len(index.Shards)}
	for _, shard := range index.Shards {
		size.Rows += shard.Rows
	}
	for name, file := range found.files {
		if !strings.Contains(name, "/") {
			size.Bytes += file.Size
		}
	}
	return size, nil
}
