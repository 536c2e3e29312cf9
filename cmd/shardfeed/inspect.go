package main

import (
	"bytes"
	"context"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"fmt"
	"hash"
	"image"
	_ "image/gif" // for image.DecodeConfig, as webp below
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"unicode/utf8"

	"github.com/spf13/cobra"
	_ "golang.org/x/image/webp"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/cmd/shardfeed/internal/cli"
	"github.com/shardfeed/shardfeed/cmd/shardfeed/internal/input"
	"github.com/shardfeed/shardfeed/internal/float16"
	"github.com/shardfeed/shardfeed/internal/printable"
	"github.com/shardfeed/shardfeed/shards"
	photos "github.com/shardfeed/shardfeed/shards/images"
)

// inspectOptions are the flags of inspect.
type inspectOptions struct {
	input   *input.Flags
	columns []string
	digest  bool
	sheet   string // file for a contact sheet
	json    bool
}

func newInspect() *cobra.Command {
	var o inspectOptions
	cmd := &cobra.Command{
		Use:   "inspect PATH",
		Short: "Show the columns and first rows of a data set",
		Long: `Show the columns of a data set and its first rows. PATH is a file, a
directory, a pattern or a URL. Data that isn't Arrow is decoded first, and kept for
later runs.

With --digest, print the SHA-256 of each column's values, one row after the other:
numbers are little-endian, text and bytes as they are, booleans one byte each, and
images RGB pixels.`,
		Example: `  shardfeed inspect data/train
  shardfeed inspect --json --digest mnist/train
  shardfeed inspect --columns label,image.path mnist/train
  shardfeed inspect --png sheet.png photos`,
		RunE: func(cmd *cobra.Command, args []string) error {
			if len(args) != 1 {
				return cli.Usagef("give one path to inspect")
			}
			return o.run(cmd.Context(), args[0])
		},
	}
	f := cmd.Flags()
	f.StringSliceVar(&o.columns, "columns", nil, "names of the columns to read (default all)")
	f.BoolVar(&o.digest, "digest", false, "read all rows, and print a SHA-256 for each column")
	cli.OutputVar(f, &o.sheet, "png", "write a picture with up to 64 images and their labels to this file")
	f.BoolVar(&o.json, "json", false, "print a JSON object")
	o.input = input.New(cmd)
	o.input.Define(f)
	return cli.Interruptible(cmd)
}

// inspected describes a data set.
type inspected struct {
	Rows    int               `json:"rows"`
	Shards  int               `json:"shards"`
	Columns []inspectedColumn `json:"columns"`
	Unread  []string          `json:"unread,omitempty"`
}

type inspectedColumn struct {
	Name    string   `json:"name"`
	Type    string   `json:"type"`
	Shape   []int    `json:"shape"` // of a row; -1 is a size that varies
	Classes []string `json:"classes"`
	Nulls   *int     `json:"nulls,omitempty"` // nil if there are none, or if they aren't counted yet
	SHA256  string   `json:"sha256,omitempty"`
}

func (o *inspectOptions) run(ctx context.Context, path string) error {
	var unread []string
	table, err := o.input.Open(ctx, path, shards.Options{Columns: o.columns, Nulls: true, Unread: func(file string) { unread = append(unread, file) }})
	if err != nil {
		return err
	}
	defer table.Close()
	all := inspected{table.Len(), len(table.Rows()), nil, unread}
	for _, c := range table.Columns() {
		all.Columns = append(all.Columns, describeColumn(c))
	}
	if o.digest {
		sums, err := digests(ctx, table, path)
		if err != nil {
			return err
		}
		for i, sum := range sums {
			all.Columns[i].SHA256 = sum
		}
	}
	for i, n := range table.Nulls() {
		if !o.input.Fills(table.Columns()[i]) && n > 0 {
			all.Columns[i].Nulls = &n
		}
	}
	if o.sheet != "" {
		picture, err := contactSheet(ctx, table)
		if err == nil {
			err = os.WriteFile(o.sheet, picture, 0o666)
		}
		if err != nil {
			return err
		}
	}
	if o.json {
		return json.NewEncoder(os.Stdout).Encode(all)
	}
	if err := o.printInspected(ctx, table, all); err != nil {
		return err
	}
	return printUnread(os.Stdout, unread)
}

// printUnread lists the files that aren't read: the first ones of each ending.
func printUnread(w io.Writer, files []string) error {
	var text strings.Builder
	shown, left := map[string]int{}, len(files)
	for _, file := range files {
		if shown[filepath.Ext(file)]++; shown[filepath.Ext(file)] <= 20 {
			fmt.Fprintln(&text, "not read:", printable.Text(file))
			left--
		}
	}
	if left > 0 {
		fmt.Fprintf(&text, "not read: %d more, which shardfeed inspect --json lists\n", left)
	}
	_, err := io.WriteString(w, text.String())
	return err
}

// describeColumn returns the type and shape of a column as people see them: text
// is one value, not many bytes.
func describeColumn(c shards.Column) inspectedColumn {
	d := inspectedColumn{Name: c.Name, Type: c.Kind, Shape: c.Shape, Classes: c.Classes}
	switch c.Kind {
	case "number":
		d.Type = c.Type.String()
	case "string", "binary", "json":
		d.Shape = nil
	case "image":
		d.Shape = []int{-1, -1, 3}
	}
	if d.Shape == nil {
		d.Shape = []int{}
	}
	if d.Classes == nil {
		d.Classes = []string{}
	}
	return d
}

// digests returns the SHA-256 of each column.
func digests(ctx context.Context, table *shards.Table, path string) (sums []string, err error) {
	var hashes []hash.Hash
	for range table.Columns() {
		hashes = append(hashes, sha256.New())
	}
	bar := cli.ProgressBar{Format: "%d / %d rows"}
	defer bar.Clear()
	const rows = 256
	for first := 0; first < table.Len(); first += rows {
		bar.Set(first, table.Len())
		b, err := input.ReadRows(ctx, table, first, min(rows, table.Len()-first))
		if err != nil {
			return nil, err
		}
		for i, c := range table.Columns() {
			if err = hashColumn(hashes[i], b.Layout.At(b.Slab, i), c.Kind, func(row int, err error) error {
				return input.RowError(table, path, first+row, err)
			}); err != nil {
				break
			}
		}
		b.Release()
		if err != nil {
			return nil, err
		}
	}
	for _, h := range hashes {
		sums = append(sums, hex.EncodeToString(h.Sum(nil)))
	}
	return sums, nil
}

// hashColumn adds the rows of a batch to a hash. wrong adds the row to an error.
func hashColumn(h hash.Hash, c batch.Column, kind string, wrong func(row int, err error) error) error {
	if kind != "image" {
		h.Write(c.Data)
		return nil
	}
	for i := range c.Rows {
		file := c.Row(i).Data
		if len(file) == 0 { // a null
			continue
		}
		pixels, _, err := rgb(file)
		if err != nil {
			return wrong(i, fmt.Errorf("column %q: %w", c.Name, err))
		}
		h.Write(pixels)
	}
	return nil
}

// rgb decodes an image file to RGB pixels, as Python's datasets does.
func rgb(file []byte) (pixels []byte, size image.Point, err error) {
	d := photos.Decoder{Upright: true}
	if size, err = d.Size(file); err != nil {
		return nil, size, err
	}
	d.Width, d.Height = size.X, size.Y
	pixels = make([]byte, 3*size.X*size.Y)
	return pixels, size, d.Decode(pixels, file, 0, 0)
}

// firstRows is the number of rows that inspect shows.
const firstRows = 3

// printInspected prints a line for each column, with its values in the first rows.
func (o *inspectOptions) printInspected(ctx context.Context, table *shards.Table, all inspected) error {
	rows := min(firstRows, all.Rows)
	b, err := input.ReadRows(ctx, table, 0, rows)
	if err != nil {
		return err
	}
	defer b.Release()
	someNull := slices.ContainsFunc(all.Columns, func(c inspectedColumn) bool { return c.Nulls != nil })
	lines := [][]string{{"column", "type"}}
	if someNull {
		lines[0] = append(lines[0], "nulls")
	}
	for i := range rows {
		lines[0] = append(lines[0], fmt.Sprint("row ", i))
	}
	for i, c := range all.Columns {
		typ := c.Type
		switch {
		case len(c.Classes) > 0:
			typ = cli.Count(len(c.Classes), "class")
			if len(c.Classes) != 1 {
				typ = fmt.Sprint(len(c.Classes), " classes")
			}
		case len(c.Shape) > 0 && c.Type != "image":
			typ += strings.ReplaceAll(fmt.Sprint(c.Shape), "-1", "…")
		}
		line := []string{c.Name, typ}
		if someNull {
			nulls := ""
			if c.Nulls != nil {
				nulls = fmt.Sprint(*c.Nulls)
			}
			line = append(line, nulls)
		}
		for row := range rows {
			if !o.input.Fills(table.Columns()[i]) && table.Null(i, row) {
				line = append(line, "null")
				continue
			}
			line = append(line, cell(b.Layout.At(b.Slab, i).Row(row), c))
		}
		lines = append(lines, line)
	}
	var out strings.Builder
	fmt.Fprintf(&out, "%s, %s\n\n", cli.Count(all.Rows, "row"), cli.Count(all.Shards, "shard"))
	writeTable(&out, lines)
	if all.Columns[0].SHA256 != "" {
		out.WriteString("\nSHA-256\n")
		for _, c := range all.Columns {
			fmt.Fprintln(&out, c.SHA256, cli.Truncate(printable.Line(c.Name), cli.ScreenWidth-65))
		}
	}
	_, err = os.Stdout.WriteString(out.String())
	return err
}

// writeTable writes lines of cells, at most 80 columns wide.
func writeTable(out *strings.Builder, lines [][]string) {
	const gap = 2
	widths := make([]int, len(lines[0]))
	left := cli.ScreenWidth
	for i := range widths {
		for _, line := range lines {
			line[i] = printable.Line(line[i])
			widths[i] = max(widths[i], utf8.RuneCountInString(line[i]))
		}
		// Names and types get up to 22 columns each, and the rows share what is left.
		limit := 22
		if i >= 2 {
			limit = left/(len(widths)-i) - gap
		}
		widths[i] = min(widths[i], limit)
		left -= widths[i] + gap
	}
	for _, line := range lines {
		var text strings.Builder
		for i, cell := range line {
			cell = cli.Truncate(cell, widths[i])
			text.WriteString(cell + strings.Repeat(" ", widths[i]-utf8.RuneCountInString(cell)+gap))
		}
		out.WriteString(strings.TrimRight(text.String(), " ") + "\n")
	}
}

// cell returns the values of a row as a short text.
func cell(row batch.Column, c inspectedColumn) string {
	const most = 40 // more don't fit
	switch c.Type {
	case "string", "json":
		return string(row.Data[:min(len(row.Data), 4*most)])
	case "binary":
		return fmt.Sprintf("%d bytes", len(row.Data))
	case "image":
		size, format, err := image.DecodeConfig(bytes.NewReader(row.Data))
		if err != nil {
			return fmt.Sprintf("%d bytes", len(row.Data))
		}
		return fmt.Sprintf("%d×%d %s", size.Width, size.Height, format)
	}
	size := row.Type.Size()
	row.Data = row.Data[:min(len(row.Data), most*size)]
	var values []string
	switch row.Type {
	case batch.Float16:
		for _, v := range batch.View[uint16](row) {
			values = append(values, fmt.Sprintf("%.4g", float64(float16.Float32(v))))
		}
	case batch.Float32, batch.Float64:
		for _, v := range batch.Append[float64](nil, row) {
			values = append(values, fmt.Sprintf("%.4g", v))
		}
	default:
		for _, v := range batch.Append[int](nil, row) {
			switch {
			case 0 <= v && v < len(c.Classes):
				values = append(values, c.Classes[v])
			case c.Type == "bool":
				values = append(values, fmt.Sprint(v == 1))
			case row.Type == batch.Uint64: // it may be too large for an int
				values = append(values, fmt.Sprint(uint64(v)))
			default:
				values = append(values, fmt.Sprint(v))
			}
		}
	}
	return strings.Join(values, " ")
}
