// Package input defines the flags that control how a command reads its dataset, and opens the dataset accordingly.
package input

import (
	"errors"
	"fmt"
	"math/big"
	"os"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/storage"
)

// LanesUsage is the help text for the --lanes flag.
const LanesUsage = "number of lanes, which is the maximum number of shards read at a time across all ranks (0 means 128 " +
	"for --order interleaved, 1024 for streaming)"

// Flags holds the flags that control how a dataset is read, such as --split and --fill.
type Flags struct {
	storage.Options
	cmd *cobra.Command // used to translate option names in warnings into flag names
}

// New returns Flags with default values for cmd. Call Define to expose them on the command line.
func New(cmd *cobra.Command) *Flags {
	return &Flags{cmd: cmd, Options: storage.Options{
		Fill:     map[string]float64{},
		FillText: map[string]string{},
		Types:    map[string]string{},
		CSV:      map[string]string{},
	}}
}

// Define adds the flags to set. If the command already uses --split or --config for another purpose, list that name
// in reserved. The flag defined here is then called --data-split or --data-config.
func (f *Flags) Define(set *pflag.FlagSet, reserved ...string) {
	flagName := func(name string) string {
		if slices.Contains(reserved, name) {
			return "data-" + name
		}
		return name
	}
	set.StringVar(&f.Split, flagName("split"), "", "split to read, such as train, train+test or all")
	set.StringVar(&f.Config, flagName("config"), "", "config (subset) to read, as listed in the Hugging Face dataset card")
	set.StringVar(&f.Format, "format", "", "for text files: the `FORMAT` of the input, regardless of its extension: "+
		"text (one row per line), csv or json (default: detected)")
	set.Var(&columnsValue{kind: "NUMBER", set: f.setFill, allowAll: true}, "fill", "replace nulls with a number or string, "+
		"such as age=0,city=unknown; a value without a column name applies to all columns")
	set.IntVar(&f.SkipBad, "skip-bad", 0, "skip up to this many samples that cannot be read")
	set.Var(cacheSizeValue{}, "cache-size", "cache size limit for decoded data, such as 500GB (default: keep 10% of the disk free)")
	set.DurationVar(&f.Timeout, "data-timeout", 0, "how long to wait for remote storage that is unavailable (default 5m)")
	set.BoolVar(&f.CopyFiles, "copy-files", false, "copy local image, audio, video and token files to the cache, "+
		"to reduce file server load in later epochs")
	set.StringVar(&f.Field, "field", "", "for JSON: the `KEY` that contains the rows, such as data or result.rows")
	set.StringVar(&f.Orient, "orient", "", "for JSON: the `LAYOUT`: records, columns, index, split, table, values or row (default: detected)")
	set.Var(&columnsValue{kind: "TYPE", set: f.setType}, "types", "column types, such as city=category, user=hash:1000000 or sent=time[us]; "+
		"CSV also supports other types, such as zip=string")
	set.Var(&csvValue{settings: f.CSV}, "csv", "for CSV: pandas.read_csv options, such as skiprows=2,encoding=cp1252")
	set.IntVar(&f.Tokens, "tokens", 0, "for token files: the number of tokens per row (default 1024)")
	set.TextVar(&f.TokenType, "token-type", batch.Type(0), "for token files that do not store their data type: the type, "+
		"such as uint16 or uint32")
	set.BoolVar(&f.Documents, "documents", false, "for token files: split rows at document boundaries")
	set.IntVar(&f.EndOfText, "end-of-text", 0, "with --documents: the token that separates documents, such as 50256")
	set.StringVar(&f.Marker, "marker", "", "with --documents: whether the separator token comes first or last in a "+
		"document (default: detected)")
}

func (f *Flags) setFill(column, text string) error {
	value, err := strconv.ParseFloat(text, 64)
	if errors.Is(err, strconv.ErrSyntax) {
		f.FillText[column] = text
		return nil
	}
	integer, isInteger := new(big.Int).SetString(text, 10)
	losesPrecision := isInteger && new(big.Float).SetInt(integer).Cmp(big.NewFloat(value)) != 0
	if err != nil || losesPrecision {
		return fmt.Errorf("column %q: fill value %s cannot be represented exactly as a float64; use a number up to 2^53", column, text)
	}
	f.Fill[column] = value
	return nil
}

func (f *Flags) setType(column, text string) error {
	f.Types[column] = text
	return nil
}

// HasFillValue reports whether --fill specifies a replacement for nulls in column c.
func (f *Flags) HasFillValue(c storage.Column) bool {
	_, number := f.Fill[c.Name]
	_, text := f.FillText[c.Name]
	_, all := f.Fill["*"]
	_, allText := f.FillText["*"]
	acceptsText := c.Kind == "string" || c.Kind == "binary"
	hasColumnValue := number || text
	hasDefault := all || allText && acceptsText
	return hasColumnValue || hasDefault
}

// cacheSizeValue implements the --cache-size flag. It stores the value in an environment variable so that child
// processes inherit it.
type cacheSizeValue struct{}

const cacheSizeVariable = "SHARDFEED_CACHE_SIZE"

func (cacheSizeValue) String() string        { return os.Getenv(cacheSizeVariable) }
func (cacheSizeValue) Set(size string) error { return os.Setenv(cacheSizeVariable, size) }
func (cacheSizeValue) Type() string          { return "SIZE" }

// columnsValue implements a flag that takes COLUMN=VALUE pairs, such as "label=-1,age=0".
type columnsValue struct {
	kind     string // placeholder for the value in the help text, such as "NUMBER"
	set      func(column, value string) error
	allowAll bool     // whether a value without a column name applies to all columns
	pairs    []string // the pairs parsed so far
}

func (v *columnsValue) String() string { return strings.Join(v.pairs, ",") }
func (v *columnsValue) Type() string   { return "COLUMN=" + v.kind }

func (v *columnsValue) Set(text string) error {
	for pair := range strings.SplitSeq(text, ",") {
		if v.allowAll && pair != "" && !strings.Contains(pair, "=") {
			pair = "*=" + pair
		}
		i := strings.LastIndexByte(pair, '=')
		if i < 1 {
			return fmt.Errorf("invalid column setting %q: expected COLUMN=%s", pair, v.kind)
		}
		if err := v.set(pair[:i], pair[i+1:]); err != nil {
			return err
		}
		v.pairs = append(v.pairs, pair)
	}
	return nil
}

// csvValue implements the --csv flag, which takes NAME=VALUE pairs such as "sep=;,skiprows=2". Values may contain
// commas.
type csvValue struct {
	settings map[string]string
	pairs    []string // the pairs parsed so far
}

func (v *csvValue) String() string { return strings.Join(v.pairs, ",") }
func (v *csvValue) Type() string   { return "NAME=VALUE" }

func (v *csvValue) Set(text string) error {
	lines := regexp.MustCompile(`,(\w+=)`).ReplaceAllString(text, "\n$1")
	for pair := range strings.SplitSeq(lines, "\n") {
		name, value, ok := strings.Cut(pair, "=")
		if !ok {
			return fmt.Errorf("invalid CSV option %q: expected NAME=VALUE, such as skiprows=2", pair)
		}
		v.settings[name] = value
		v.pairs = append(v.pairs, pair)
	}
	return nil
}
