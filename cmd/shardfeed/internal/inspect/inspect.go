// Package inspect implements the commands that examine a dataset: inspect shows its columns and first rows, and
// verify checks it for corruption.
package inspect

import (
	"context"
	"encoding/json"
	"fmt"
	"os"
	"strings"

	"github.com/spf13/cobra"

	"github.com/shardfeed/shardfeed/cmd/shardfeed/internal/cli"
	"github.com/shardfeed/shardfeed/cmd/shardfeed/internal/input"
	"github.com/shardfeed/shardfeed/internal/base/printable"
	"github.com/shardfeed/shardfeed/internal/storage"
)

// Commands returns the inspect and verify commands.
func Commands() []*cobra.Command { return []*cobra.Command{newInspectCommand(), newVerifyCommand()} }

// inspectOptions holds the flags of the inspect command.
type inspectOptions struct {
	input   *input.Flags
	columns []string
	digest  bool
	pngPath string // output path for a PNG grid of sample images
	json    bool
}

func newInspectCommand() *cobra.Command {
	var o inspectOptions
	cmd := &cobra.Command{
		Use:   "inspect PATH",
		Short: "Show the columns and first rows of a dataset",
		Long: `Show the columns and first rows of a dataset. PATH is a file, directory, glob
pattern or URL. Formats other than Arrow are decoded first and cached for later
runs. If the dataset has splits, inspect lists them; choose one with --split.

With --digest, inspect prints the SHA-256 of each column's values in row order.
Numbers are hashed in little-endian byte order, strings and bytes as they are,
booleans as one byte each, and images as RGB pixels.`,
		Example: `  shardfeed inspect data/train
  shardfeed inspect --json --digest mnist/train
  shardfeed inspect --columns label,image.path mnist/train
  shardfeed inspect --png sheet.png photos`,
		RunE: func(cmd *cobra.Command, args []string) error {
			if len(args) != 1 {
				return cli.Usagef("expected exactly one path to inspect, but got %d", len(args))
			}
			return o.run(cmd.Context(), args[0])
		},
	}
	f := cmd.Flags()
	f.StringSliceVar(&o.columns, "columns", nil, "names of the columns to read (default all)")
	f.BoolVar(&o.digest, "digest", false, "read all rows, and print a SHA-256 for each column")
	cli.OutputVar(f, &o.pngPath, "png", "write a grid of up to 64 images and their labels to this PNG file")
	f.BoolVar(&o.json, "json", false, "print a JSON object")
	o.input = input.New(cmd)
	o.input.Define(f)
	return cli.Interruptible(cmd)
}

// datasetInfo is the dataset summary that the inspect command prints.
type datasetInfo struct {
	Rows    int          `json:"rows"`
	Shards  int          `json:"shards"`
	Columns []columnInfo `json:"columns"`
	Unread  []string     `json:"unread,omitempty"`
}

type columnInfo struct {
	Name    string   `json:"name"`
	Type    string   `json:"type"`
	Shape   []int    `json:"shape"` // shape of one row; -1 marks a variable dimension
	Classes []string `json:"classes"`
	Nulls   *int     `json:"nulls,omitempty"` // number of nulls; nil if there are none or they have not been counted
	SHA256  string   `json:"sha256,omitempty"`
}

func (o *inspectOptions) run(ctx context.Context, path string) error {
	var unread []string
	table, err := o.input.Open(ctx, path, storage.Options{Columns: o.columns, Nulls: true, Unread: func(file string) { unread = append(unread, file) }})
	needsRows := o.digest || o.pngPath != "" || o.columns != nil
	if splits := o.input.Splits(path, err); splits != nil && !needsRows {
		return o.printSplits(splits)
	}
	if err != nil {
		return err
	}
	defer table.Close()
	info := datasetInfo{table.Len(), len(table.Rows()), nil, unread}
	for _, c := range table.Columns() {
		info.Columns = append(info.Columns, describeColumn(c))
	}
	if o.digest {
		if err := computeDigests(ctx, table, path, info.Columns); err != nil {
			return err
		}
	}
	for i, n := range table.Nulls() {
		if !o.input.HasFillValue(table.Columns()[i]) && n > 0 {
			info.Columns[i].Nulls = &n
		}
	}
	if o.pngPath != "" {
		picture, err := contactSheet(ctx, table)
		if err == nil {
			err = os.WriteFile(o.pngPath, picture, 0o666)
		}
		if err != nil {
			return err
		}
	}
	if o.json {
		return json.NewEncoder(os.Stdout).Encode(info)
	}
	if err := o.printPreview(ctx, table, info); err != nil {
		return err
	}
	return printUnreadFiles(os.Stdout, unread)
}

// printSplits prints the names of a dataset's splits. It does not open them, because that could download and decode
// the whole dataset.
func (o *inspectOptions) printSplits(names []string) error {
	if o.json {
		return json.NewEncoder(os.Stdout).Encode(map[string][]string{"splits": names})
	}
	_, err := fmt.Printf("%s: %s\n\nAdd --split NAME to show the columns and first rows of a split.\n",
		cli.Count(len(names), "split"), printable.Text(strings.Join(names, ", ")))
	return err
}

// describeColumn returns the logical type and shape of c for display. For example, a string is shown as a scalar
// rather than as an array of bytes.
func describeColumn(c storage.Column) columnInfo {
	d := columnInfo{Name: c.Name, Type: c.Kind, Shape: c.Shape, Classes: c.Classes}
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
