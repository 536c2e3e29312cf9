package format

import (
	"bytes"
	"context"
	"encoding/base64"
	"fmt"
	"slices"

	"github.com/apache/arrow/go/v15/arrow"

	"github.com/shardfeed/shardfeed/shards/internal/ipcfile"
	"github.com/shardfeed/shardfeed/shards/internal/source"
)

// parquets is the format of Apache Parquet. Each row group is a part.
var parquets = Format{
	Name:     "parquet",
	Suffixes: []string{".parquet", ".parq", ".pq"},
	Is:       func(head []byte) bool { return bytes.HasPrefix(head, []byte(parquetMagic)) },
	Open:     eachFile(openParquet),
}

func openParquet(ctx context.Context, in *File, opts Options) ([]Part, error) {
	footer, plain, err := readFooter(ctx, in)
	if err != nil {
		return nil, err
	}
	t := arrowParts{File: in, wanted: opts.Wanted, cost: footer.cost}
	t.read = func(ctx context.Context, part int, chosen ipcfile.Choice, use func(arrays []arrow.Array, row int) error) (err error) {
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
		row := 0 // of the file
		for i := range part {
			row += footer.rows(i)
		}
		blocks, release := footer.read(r, part, chosen)
		defer release()
		for arrays, err := range ahead(blocks) {
			if err != nil {
				return in.wrongRow(short(err), row)
			}
			if err := use(arrays, row); err != nil {
				cancel() // the next rows may wait for the network
				return err
			}
			row += arrays[0].Len()
		}
		return nil
	}
	_, all := footer.choose(nil)
	for i := range footer.meta.RowGroups {
		t.names = append(t.names, fmt.Sprintf("%s, row group %d", in.Name, i))
		t.rows, t.bytes = append(t.rows, footer.rows(i)), append(t.bytes, footer.bytes(i, all))
	}
	hints, stored, err := parquetHints(footer.schema.Metadata())
	if err != nil {
		return nil, in.wrong(err)
	}
	t.int96 = slices.ContainsFunc(footer.leaves, (*leaf).int96)
	if footer.keepWhole(wholeIn(ctx)) {
		t.written, _ = arrowSchema(stored) // there may be none, or one with newer types
	}
	return t.parts(ctx, footer.schema, hints)
}

// parquetHints returns Arrow's schema, which says more about lists. Writers that use Arrow
// store it.
func parquetHints(metadata arrow.Metadata) (hints *ipcfile.File, schema []byte, err error) {
	datasets, _ := metadata.GetValue("huggingface")
	text, _ := metadata.GetValue("ARROW:schema")
	schema, err = base64.StdEncoding.DecodeString(text)
	if err != nil {
		return nil, nil, fmt.Errorf("its metadata ARROW:schema: %w", err)
	}
	hints, err = ipcfile.ReadSchema(schema, []byte(datasets))
	if err != nil {
		return nil, nil, fmt.Errorf("its metadata ARROW:schema: %w", err)
	}
	if pandas, ok := metadata.GetValue("pandas"); ok {
		hints.SetIndex([]byte(pandas))
	}
	return hints, schema, nil
}
