package parquet

import (
	"bytes"
	"context"
	"encoding/base64"
	"errors"
	"fmt"
	"slices"

	"github.com/apache/arrow/go/v15/arrow"
	"golang.org/x/sync/semaphore"

	"github.com/shardfeed/shardfeed/internal/platform/cores"
	"github.com/shardfeed/shardfeed/internal/storage/format"
	arrowfile "github.com/shardfeed/shardfeed/internal/storage/format/arrow"
	"github.com/shardfeed/shardfeed/internal/storage/format/ipcfile"
	"github.com/shardfeed/shardfeed/internal/storage/note"
	"github.com/shardfeed/shardfeed/internal/storage/source"
)

// Version is the version of this reader's output. See format.Format.Version.
const Version = 0 + arrowfile.Version

// ChecksVersion is the version of this reader's validation. See format.Format.ChecksVersion.
const ChecksVersion = 1 + arrowfile.ChecksVersion

// Format is Apache Parquet. Each row group is a part.
var Format = &format.Format{
	Name:          "parquet",
	Version:       Version,
	ChecksVersion: ChecksVersion,
	Suffixes:      []string{".parquet", ".parq", ".pq"},
	Sniff:         func(head []byte) bool { return bytes.HasPrefix(head, []byte(magic)) || looksEncrypted(head) },
	Open:          openAll,
	Footers:       true,
	RichTypes:     true,
}

func openAll(ctx context.Context, notes note.Sink, set *format.Set) ([]format.Part, error) {
	return format.EachFile(format.FooterParser(parse).Open)(ctx, notes, set)
}

// parse is the format.FooterParser for Parquet files.
func parse(ctx context.Context, notes note.Sink, in *format.File, set *format.Set) (parts []format.Part, size int, err error) {
	var acquired int64
	defer func() { bytesInProgress.Release(acquired) }()
	footer, plain, err := readFooter(ctx, in, func(length int64) error {
		length = min(length, maxBytesInProgress)
		if bytesInProgress.Acquire(ctx, length) != nil {
			return context.Cause(ctx)
		}
		acquired = length
		return nil
	})
	if err != nil {
		return nil, 0, err
	}
	parts, err = newParts(ctx, notes, in, set, footer, plain)
	return parts, footer.parsedSize(), err
}

// maxBytesInProgress limits the total length of the local footers that are parsed at once. Hundreds of files may be
// opened concurrently, and parsing a footer briefly takes a hundred times its length in memory.
const maxBytesInProgress = 128 << 10

var bytesInProgress = semaphore.NewWeighted(maxBytesInProgress)

// newParts returns a part for each row group of a file. The parts retain footer. For plain, see readFooter.
func newParts(ctx context.Context, notes note.Sink, in *format.File, set *format.Set, footer *file, plain bool) ([]format.Part, error) {
	if len(footer.fields) == 0 && footer.meta.NumRows == 0 { // pandas writes such a file for an empty DataFrame
		return nil, nil
	} else if len(footer.fields) == 0 {
		return nil, in.Err(errors.New("the file has no columns"))
	}
	if len(set.Wanted) == 0 {
		if err := format.CheckColumnMemory(len(footer.leaves), set.Mode); err != nil {
			return nil, in.Err(err)
		}
	}
	t := arrowfile.File{File: in, Set: set, Wanted: set.Wanted, Whole: set.Mode.Whole, ImageNames: set.ImageNames, Cost: footer.cost}
	t.Read = func(ctx context.Context, part int, chosen ipcfile.FieldMask, use func(arrays []arrow.Array, row int) error) (err error) {
		ctx, cancel := context.WithCancel(ctx)
		defer cancel()
		var r source.Reader
		if plain {
			r, err = source.Open(ctx, in.File)
		} else {
			r, _, err = in.Open(ctx)
		}
		if err != nil {
			return err
		}
		defer r.Close()
		row := 0 // the row number within the file
		for i := range part {
			row += footer.numRows(i)
		}
		blocks, release := footer.read(r, part, chosen, t.KeepsDictionary, cores.FromContext(ctx))
		defer release()
		for arrays, err := range prefetch(blocks) {
			if err != nil {
				return in.ErrInRow(format.ExplainEOF(err), row)
			}
			if err := use(arrays, row); err != nil {
				cancel() // the prefetch of the next block may be waiting for the network
				return err
			}
			row += arrays[0].Len()
		}
		return nil
	}
	_, all := footer.project(nil)
	for i := range footer.meta.RowGroups {
		t.Names = append(t.Names, fmt.Sprintf("%s, row group %d", in.Name, i))
		t.Rows, t.Bytes = append(t.Rows, footer.numRows(i)), append(t.Bytes, footer.decodedSize(i, all))
	}
	hints, stored, err := readHints(footer.schema.Metadata())
	if err != nil {
		return nil, in.Err(err)
	}
	t.HasInt96 = slices.ContainsFunc(footer.leaves, (*leaf).isInt96)
	footer.restoreTimeZones(set.Mode.Whole)
	t.OriginalSchema, _ = arrowfile.Schema(stored) // the schema may be missing, or use newer types
	parts, err := t.Parts(ctx, notes, footer.schema, hints)
	rejectVariants(in, parts, footer.variants())
	return parts, err
}

// readHints parses the Arrow, Hugging Face and pandas entries in a Parquet file's metadata, which add details such as
// list lengths. It also returns the serialized Arrow schema, which only Arrow-based writers store.
func readHints(metadata arrow.Metadata) (hints *ipcfile.File, schema []byte, err error) {
	datasets, _ := metadata.GetValue("huggingface")
	text, _ := metadata.GetValue("ARROW:schema")
	schema, err = base64.StdEncoding.DecodeString(text)
	if err != nil {
		return nil, nil, fmt.Errorf("failed to decode ARROW:schema metadata: %w", err)
	}
	hints, err = ipcfile.ReadSchema(schema, []byte(datasets))
	if err != nil {
		return nil, nil, fmt.Errorf("invalid ARROW:schema metadata: %w", err)
	}
	if pandas, ok := metadata.GetValue("pandas"); ok {
		hints.SetIndex([]byte(pandas))
	}
	return hints, schema, nil
}
