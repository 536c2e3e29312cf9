package tablelog

import (
	"bytes"
	"compress/gzip"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"path/filepath"
	"slices"
	"strconv"

	"github.com/shardfeed/shardfeed/internal/base/lazy"
	"github.com/shardfeed/shardfeed/internal/storage/discover/filelist"
	"github.com/shardfeed/shardfeed/internal/storage/index/manifest"
	"github.com/shardfeed/shardfeed/internal/storage/note"
	"github.com/shardfeed/shardfeed/internal/storage/source"
)

var icebergMetadata = lazy.Regexp(`^(?:v(\d+)|(\d+)-.*)(?:\.gz)?\.metadata\.json(?:\.gz)?$`)

// newestMetadata returns the metadata file for the latest version of an Iceberg table. ok is false if log contains no
// metadata file.
func newestMetadata(log []source.File) (newest source.File, ok bool) {
	version := ""
	for _, f := range log {
		if m := icebergMetadata().FindStringSubmatch(filepath.Base(f.Name)); m != nil && filelist.CompareNumbers(m[1]+m[2], version) >= 0 {
			newest = f
			version = m[1] + m[2]
			ok = true
		}
	}
	return newest, ok
}

func isIcebergLog(log []source.File) bool {
	_, ok := newestMetadata(log)
	return ok
}

// icebergTable is the content of an Iceberg metadata file.
type icebergTable struct {
	Current    int64 `json:"current-snapshot-id"`
	SchemaID   int   `json:"current-schema-id"`
	NumCommits int   `json:"last-sequence-number"` // 0 in version 1 of the format
	Schemas    []tableSchema
	Snapshots  []icebergSnapshot
}

type icebergSnapshot struct {
	ID       int64 `json:"snapshot-id"`
	SchemaID *int  `json:"schema-id"`
	Summary  map[string]string
}

func (t icebergTable) currentSchema() tableSchema {
	if i := slices.IndexFunc(t.Schemas, func(s tableSchema) bool { return s.ID == t.SchemaID }); i >= 0 {
		return t.Schemas[i]
	}
	return tableSchema{}
}

// writtenSchemas returns the schemas that the data files may have. That is any of them once a snapshot has expired.
func (t icebergTable) writtenSchemas() []tableSchema {
	if len(t.Snapshots) != t.NumCommits {
		return t.Schemas
	}
	return slices.DeleteFunc(slices.Clone(t.Schemas), func(schema tableSchema) bool {
		return !slices.ContainsFunc(t.Snapshots, func(s icebergSnapshot) bool { return s.SchemaID == nil || *s.SchemaID == schema.ID })
	})
}

// checkIceberg verifies that the number and total size of t's data files match the current Iceberg snapshot, and that
// the snapshot has no delete files or renamed columns.
func checkIceberg(ctx context.Context, _ note.Sink, t *Table, _ []source.File) error {
	f, _ := newestMetadata(t.log)
	text, err := filelist.ReadSmall(ctx, f)
	if err != nil {
		return err
	}
	var in io.Reader = bytes.NewReader(text)
	if unzipped, err := gzip.NewReader(bytes.NewReader(text)); err == nil {
		in = io.LimitReader(unzipped, manifest.MaxSize)
	}
	var table icebergTable
	if err := json.NewDecoder(in).Decode(&table); err != nil {
		return fmt.Errorf("%s: %w", f.Name, err)
	}
	files := t.data
	if !t.isWhole {
		if files, err = source.List(ctx, t.dir+"data/"); err != nil {
			return err
		}
		files = parquetFiles(files)
	}
	sizeDiffers := func(text string) bool {
		total, err := strconv.ParseInt(text, 10, 64)
		return text != "" && (err != nil || !filelist.HasTotalSize(ctx, files, total))
	}
	for _, s := range table.Snapshots {
		differs := func(key string, n int64) bool { return s.Summary[key] != "" && s.Summary[key] != fmt.Sprint(n) }
		switch {
		case s.ID != table.Current || s.Summary["total-data-files"] == "":
		case differs("total-delete-files", 0):
			return errors.New("the Iceberg table has delete files, which are not supported")
		case differs("total-data-files", int64(len(files))) || sizeDiffers(s.Summary["total-files-size"]):
			return fmt.Errorf("the number or total size of the data files does not match the current Iceberg snapshot "+
				"(found %d files, expected %s)",
				len(files), s.Summary["total-data-files"])
		default:
			return checkSchemaEvolution(table.writtenSchemas(), table.currentSchema())
		}
	}
	return fmt.Errorf("the Iceberg metadata file %s has no file count for the current snapshot", f.Name)
}
