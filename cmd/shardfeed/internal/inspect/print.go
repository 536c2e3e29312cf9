package inspect

import (
	"bytes"
	"context"
	"fmt"
	"image"
	_ "image/gif" // for image.DecodeConfig, as are the other formats
	_ "image/jpeg"
	_ "image/png"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"unicode/utf8"

	_ "golang.org/x/image/webp"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/cmd/shardfeed/internal/cli"
	"github.com/shardfeed/shardfeed/cmd/shardfeed/internal/input"
	"github.com/shardfeed/shardfeed/internal/base/printable"
	"github.com/shardfeed/shardfeed/internal/encoding/float16"
	"github.com/shardfeed/shardfeed/internal/storage"
)

// previewRows is the number of rows that the inspect command shows.
const previewRows = 3

// printPreview prints one line for each column of table, showing its name, type and first few values.
func (o *inspectOptions) printPreview(ctx context.Context, table *storage.Table, info datasetInfo) error {
	rows := min(previewRows, info.Rows)
	b, err := input.ReadRows(ctx, table, 0, rows)
	if err != nil {
		return err
	}
	defer b.Release()
	hasNulls := slices.ContainsFunc(info.Columns, func(c columnInfo) bool { return c.Nulls != nil })
	lines := [][]string{{"column", "type"}}
	if hasNulls {
		lines[0] = append(lines[0], "nulls")
	}
	for i := range rows {
		lines[0] = append(lines[0], fmt.Sprint("row ", i))
	}
	for i, c := range info.Columns {
		typ := c.Type
		switch {
		case len(c.Classes) == 1:
			typ = "1 class"
		case len(c.Classes) > 1:
			typ = fmt.Sprint(len(c.Classes), " classes")
		case len(c.Shape) > 0 && c.Type != "image":
			typ += strings.ReplaceAll(fmt.Sprint(c.Shape), "-1", "…")
		}
		line := []string{c.Name, typ}
		if hasNulls {
			nulls := ""
			if c.Nulls != nil {
				nulls = fmt.Sprint(*c.Nulls)
			}
			line = append(line, nulls)
		}
		for row := range rows {
			if !o.input.HasFillValue(table.Columns()[i]) && table.Null(i, row) {
				line = append(line, "null")
				continue
			}
			line = append(line, formatCell(b.Layout.At(b.Slab, i).Row(row), c))
		}
		lines = append(lines, line)
	}
	var out strings.Builder
	fmt.Fprintf(&out, "%s, %s\n\n", cli.Count(info.Rows, "row"), cli.Count(info.Shards, "shard"))
	writeTable(&out, lines)
	if info.Columns[0].SHA256 != "" {
		out.WriteString("\nSHA-256\n")
		for _, c := range info.Columns {
			fmt.Fprintln(&out, c.SHA256, cli.Truncate(printable.Line(c.Name), cli.ScreenWidth-65))
		}
	}
	_, err = os.Stdout.WriteString(out.String())
	return err
}

// writeTable writes lines as an aligned table, truncating cells so that it fits in 80 characters.
func writeTable(out *strings.Builder, lines [][]string) {
	const gap = 2
	widths := make([]int, len(lines[0]))
	remainingWidth := cli.ScreenWidth
	for i := range widths {
		for _, line := range lines {
			line[i] = printable.Line(line[i])
			widths[i] = max(widths[i], utf8.RuneCountInString(line[i]))
		}
		// Names and types get up to 22 characters each, and the other table columns share the remaining width.
		limit := 22
		if i >= 2 {
			limit = remainingWidth/(len(widths)-i) - gap
		}
		widths[i] = min(widths[i], limit)
		remainingWidth -= widths[i] + gap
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

// formatCell formats the value in a single row of column c as a short string for display.
func formatCell(row batch.Column, c columnInfo) string {
	const maxValues = 40 // more values would not fit on the screen
	switch c.Type {
	case "string", "json":
		return string(row.Data[:min(len(row.Data), 4*maxValues)])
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
	row.Data = row.Data[:min(len(row.Data), maxValues*size)]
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
			case row.Type == batch.Uint64: // the conversion to int may have wrapped around
				values = append(values, fmt.Sprint(uint64(v)))
			default:
				values = append(values, fmt.Sprint(v))
			}
		}
	}
	return strings.Join(values, " ")
}

// printUnreadFiles lists the files that were not read as part of the dataset, showing at most 20 per file extension.
func printUnreadFiles(w io.Writer, files []string) error {
	var text strings.Builder
	shown, omitted := map[string]int{}, len(files)
	for _, file := range files {
		shown[filepath.Ext(file)]++
		if shown[filepath.Ext(file)] <= 20 {
			fmt.Fprintln(&text, "not read:", printable.Text(file))
			omitted--
		}
	}
	if omitted > 0 {
		fmt.Fprintf(&text, "not read: %d more; run shardfeed inspect --json for the full list\n", omitted)
	}
	_, err := io.WriteString(w, text.String())
	return err
}
