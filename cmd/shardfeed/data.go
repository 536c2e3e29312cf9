package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math/big"
	"os"
	"regexp"
	"strconv"
	"strings"

	"github.com/spf13/pflag"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/cmd/shardfeed/internal/optionname"
	"github.com/shardfeed/shardfeed/internal/redact"
	"github.com/shardfeed/shardfeed/shards"
)

// cacheSize is the flag --cache-size. It is a variable of the environment, which the ranks
// inherit.
type cacheSize struct{}

const cacheVariable = "SHARDFEED_CACHE_SIZE"

func (cacheSize) String() string        { return os.Getenv(cacheVariable) }
func (cacheSize) Set(size string) error { return os.Setenv(cacheVariable, size) }
func (cacheSize) Type() string          { return "SIZE" }

// dataFlags has the flags that say how to read data.
var dataFlags = shards.Options{Fill: map[string]float64{}, FillText: map[string]string{}, Types: map[string]string{}, CSV: map[string]string{}}

// columnsFlag is a flag with a value for each of some columns, as in label=-1,age=0.
type columnsFlag struct {
	kind  string // of the values
	set   func(column, value string) error
	all   bool // whether a value without a column is for all
	pairs []string
}

func (f *columnsFlag) String() string { return strings.Join(f.pairs, ",") }
func (f *columnsFlag) Type() string   { return "COLUMN=" + f.kind }

func (f *columnsFlag) Set(text string) error {
	for pair := range strings.SplitSeq(text, ",") {
		if f.all && pair != "" && !strings.Contains(pair, "=") {
			pair = "*=" + pair
		}
		i := strings.LastIndexByte(pair, '=')
		if i < 1 {
			return fmt.Errorf("%q is not a column and its %s", pair, strings.ToLower(f.kind))
		}
		if err := f.set(pair[:i], pair[i+1:]); err != nil {
			return err
		}
		f.pairs = append(f.pairs, pair)
	}
	return nil
}

func setFill(column, text string) error {
	value, err := strconv.ParseFloat(text, 64)
	if errors.Is(err, strconv.ErrSyntax) {
		dataFlags.FillText[column] = text
		return nil
	}
	if n, ok := new(big.Int).SetString(text, 10); err != nil || ok && new(big.Float).SetInt(n).Cmp(big.NewFloat(value)) != 0 {
		return fmt.Errorf("column %q: %s would be rounded: use a number up to 2^53", column, text)
	}
	dataFlags.Fill[column] = value
	return nil
}

func setType(column, text string) error {
	dataFlags.Types[column] = text
	return nil
}

// csvFlag is the flag --csv, as in sep=;,skiprows=2. A value may have commas.
type csvFlag []string

func (f *csvFlag) String() string { return strings.Join(*f, ",") }
func (f *csvFlag) Type() string   { return "NAME=VALUE" }

func (f *csvFlag) Set(text string) error {
	lines := regexp.MustCompile(`,(\w+=)`).ReplaceAllString(text, "\n$1")
	for setting := range strings.SplitSeq(lines, "\n") {
		name, value, ok := strings.Cut(setting, "=")
		if !ok {
			return fmt.Errorf("%q is not a setting and its value, as in skiprows=2", setting)
		}
		dataFlags.CSV[name], *f = value, append(*f, setting)
	}
	return nil
}

// withFlags returns the text of an error. Package shards names its options, such as
// Options.SkipBad. If the command has a flag for one, the text names that.
func withFlags(err error, f *pflag.FlagSet) string {
	var arguments []string
	for _, arg := range os.Args[1:] {
		arguments = append(arguments, strings.TrimPrefix(arg, "--data="))
	}
	return optionname.Replace(redactArguments(err.Error()), arguments, func(owner, field string) string {
		name := optionname.Words(field, "-")
		switch {
		case owner != "Options" && f.Name() == "bench":
			return benchFlag(owner, field)
		case owner != "Options":
			return ""
		case f.Lookup("data-"+name) != nil && !strings.HasPrefix(err.Error(), "convert: "): // that package has its own Options.Split
			return "--data-" + name
		case f.Lookup(name) != nil:
			return "--" + name
		}
		return ""
	})
}

// commandFlags are the flags of the command that runs.
var commandFlags = new(pflag.FlagSet)

// warn prints a warning about the data.
func warn(message string) { say("warning: %s", withFlags(errors.New(message), commandFlags)) }

// redactArguments removes passwords and signatures from the URLs in a message. It knows where
// those of the command line end, even if they have spaces.
func redactArguments(message string) string {
	for _, arg := range os.Args[1:] {
		if arg = strings.TrimPrefix(arg, "--data="); strings.Contains(arg, " ") {
			message = strings.ReplaceAll(message, arg, redact.Path(arg))
		}
	}
	return redact.Text(message)
}

// addDataFlags adds the flags for data that openTable opens.
func addDataFlags(f *pflag.FlagSet) {
	split, config := "split", "config"
	switch f.Name() { // these commands use the names for something else
	case "convert":
		split = "data-split"
	case "train":
		config = "data-config"
	}
	f.StringVar(&dataFlags.Split, split, "", "split to read, such as train, train+test or all")
	f.StringVar(&dataFlags.Config, config, "", "subset to read, among the configs of the data set card")
	f.Var(&columnsFlag{kind: "NUMBER", set: setFill, all: true}, "fill", "numbers or text for nulls, as in age=0,city=unknown, or one for all columns")
	f.IntVar(&dataFlags.SkipBad, "skip-bad", 0, "leave out up to this many samples that can't be read")
	f.Var(cacheSize{}, "cache-size", "disk space for decoded data, such as 500GB (default: all but a tenth of the disk)")
	f.BoolVar(&dataFlags.CopyFiles, "copy-files", false, "for folders on a network file system: copy their images, audio or video to the cache")
	f.StringVar(&dataFlags.Field, "field", "", "for JSON: the `KEY` that has the rows, as in data or result.rows")
	f.StringVar(&dataFlags.Orient, "orient", "", "for JSON: the `LAYOUT`: records, columns, index, split, table, values or row (default: detected)")
	f.Var(&columnsFlag{kind: "TYPE", set: setType}, "types", "types of columns: city=category, and for CSV also zip=string and others")
	f.Var(&csvFlag{}, "csv", "for CSV: settings of pandas.read_csv, as in skiprows=2,encoding=cp1252")
	f.IntVar(&dataFlags.Tokens, "tokens", 0, "for files of tokens: how many a row has (default 1024)")
	f.TextVar(&dataFlags.TokenType, "token-type", batch.Type(0), "for files of tokens that don't say it: uint16, uint32 or another type")
	f.BoolVar(&dataFlags.Documents, "documents", false, "for files of tokens: end rows where documents end")
	f.IntVar(&dataFlags.EndOfText, "end-of-text", 0, "with --documents: the token that ends each, such as 50256")
	f.StringVar(&dataFlags.Marker, "marker", "", "with --documents: whether that token comes first or last in each (default: as the data suggests)")
}

// openTable opens a data set as the flags say. The command's own options are Columns, Nulls,
// Cache, Warn, Unread and Split.
func openTable(ctx context.Context, path string, own shards.Options) (*shards.Table, error) {
	opts := dataFlags
	opts.Columns, opts.Nulls, opts.Cache, opts.Warn = own.Columns, own.Nulls, own.Cache, own.Warn
	opts.Unread, opts.Split = own.Unread, cmp.Or(own.Split, opts.Split)
	return openShowing(ctx, path, opts)
}

// openShowing opens a data set, and shows the progress.
func openShowing(ctx context.Context, path string, opts shards.Options) (*shards.Table, error) {
	defer showProgress(&opts)()
	opts.Context = ctx
	return shards.Open(path, opts)
}

// inRow adds the row to an error about a value, and the name of its file if the error and the
// path don't have it.
func inRow(table *shards.Table, path string, row int, err error) error {
	path = redact.Path(path)
	if file := table.File(row); file != path && !strings.Contains(err.Error(), file) {
		return fmt.Errorf("%s: row %d (%s): %w", path, row, file, err)
	}
	return fmt.Errorf("%s: row %d: %w", path, row, err)
}

func exists(path string) bool {
	_, err := os.Stat(path)
	return err == nil
}
