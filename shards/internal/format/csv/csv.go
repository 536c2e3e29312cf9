package csv

import (
	"bytes"
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"sync/atomic"

	"github.com/shardfeed/shardfeed/internal/base/fault"
	"github.com/shardfeed/shardfeed/internal/base/lazy"
	"github.com/shardfeed/shardfeed/internal/base/parallel"
	"github.com/shardfeed/shardfeed/shards/internal/format"
	"github.com/shardfeed/shardfeed/shards/internal/format/text"
	"github.com/shardfeed/shardfeed/shards/internal/source"
)

// Version is the format.Format.Version of this package's formats.
const Version = 0 + text.Version

// Format reads files with the extension .csv or .tsv.
var Format = &format.Format{
	Name:      "csv",
	Version:   Version,
	Suffixes:  []string{".csv", ".tsv"},
	Open:      open,
	Uncounted: true,
	Takes:     format.TakesCSV,
	Flat:      format.Always,
	OldRows:   oldRows,
}

// ByContent reads CSV files with generic extensions such as .txt, which it recognizes by their content.
var Unnamed = &format.Format{
	Name:       "csv",
	Version:    Version,
	Suffixes:   []string{".txt", ".tab", ".data"},
	Sniff:      isTable,
	Open:       open,
	Uncounted:  true,
	LastResort: true,
	Select:     unlessProse,
	Takes:      format.TakesCSV,
	Flat:       format.Always,
	OldRows:    oldRows,
}

func oldRows(format.Options, []source.File) string {
	return "set the csv option header=0 for files with a title line or written by Spark, " +
		"skip_blank_lines=false to keep rows that contain only separators, or quoting=0 for unescaped quotes"
}

// rejectPlainText implements Format.Select. It returns nil if most of the first ten files contain plain text rather
// than tables, and returns files otherwise. One file is not enough evidence, because a short text may look like a
// table by chance.
func unlessProse(ctx context.Context, _, files []source.File) []source.File {
	first := files[:min(len(files), 10)]
	prose := 0
	for _, f := range first {
		head, err := format.Head(ctx, f)
		if err != nil || len(head) == 0 {
			continue
		}
		if text.Format.HasSuffix(f.Name) && !isTable(head) {
			prose++
		}
	}
	if 2*prose > len(first) {
		return nil
	}
	return files
}

var newline = []byte("\n")

// looksLikeTable reports whether head, the start of a file, is tabular: either all lines have the same number of
// fields (at least two), or they form a space-separated matrix of numbers.
func isTable(head []byte) bool {
	if len(head) < 4096 { // head is the whole file, whose last line may lack a newline
		head = ended(head)
	}
	if separator, all := separatorOf(newHead(head)); all {
		return !bytes.Contains(head, []byte{separator, ' '}) // a space after the separator suggests prose
	}
	if !bytes.Contains(head, newline) { // possibly a matrix whose first line is longer than head
		head = ended(head[:bytes.LastIndexByte(head, ' ')+1])
	}
	columns, _ := findMatrix(newHead(head))
	return columns > 0
}

// dataset holds the settings and state shared by all CSV files of a dataset.
type dataSet struct {
	mode   format.Mode
	wanted format.Wanted
	opts   *options
	types  map[string]columnType // the parsed Options.Types

	// Whether the sampled files all start with the same row, or with different rows. Both are false for a single
	// file.
	agree, differ bool
	headless      bool             // whether the files are Spark output without a header row
	large         map[string]facts // the value traits of columns whose large numbers affect all files
	shared        format.SharedCSV // the result of an earlier compareFiles call on the whole dataset

	mutex sync.Mutex
	said  map[string][]string // the warnings reported so far, by format string
}

// file is one CSV file, together with the detection results that are cached between reads.
type file struct {
	*format.File
	set     *dataSet
	quoting atomic.Int32 // a quoting style that was discovered only after initial detection, or 0
	layout  atomic.Pointer[layout]
	own     atomic.Pointer[findings]
}

// inferenceResult holds the column types and warnings that inferTypes derived from a single file.
type findings struct {
	types []fieldType
	notes map[[2]string]note
}

func open(ctx context.Context, set *format.Set) ([]format.Part, error) {
	opts, err := parseOptions(set.CSV)
	if err != nil {
		return nil, err
	}
	s := &dataSet{opts: opts, mode: set.Mode, wanted: set.Wanted, types: map[string]columnType{}, said: map[string][]string{}}
	for column, name := range set.Types {
		t := fieldType(slices.Index(fieldTypes, name))
		if t < 0 {
			return nil, fault.Optionf("column %q has unknown type %q; Options.Types accepts %s, uint64 or category",
				column, name, strings.Join(fieldTypes[isBool:isUint], ", "))
		}
		s.types[column] = columnType{typ: t, holds: t.holds()}
	}
	if err := s.compareAll(ctx, set); err != nil {
		return nil, err
	}
	return format.EachFile(func(_ context.Context, in *format.File, _ *format.Set) ([]format.Part, error) {
		f := &file{File: in, set: s}
		g := &format.Guess[map[string]columnType]{Look: f.look, Rows: f.rows, Of: s.typesOf, Final: s.mode.Streamed}
		return []format.Part{g.Part(in.Name)}, nil
	})(ctx, set)
}

// Patterns for the names of output files from Spark and similar tools.
var (
	sparkFile = lazy.Regexp(`(^|/)part-\d{5,}-[^/]*c\d{3}\.[^/]*$`)
	partFile  = lazy.Regexp(`(^|/)part-\d{5}[^/]*$`)
)

// compareFiles samples the start of up to 32 files to decide two things that no single file reveals: whether the
// first row is a header, and which columns contain large numbers that affect their type in all files. It stores the
// results in s.
func (s *dataSet) compare(ctx context.Context, set *format.Set) error {
	if len(set.Files) == 0 || len(set.Files) == 1 && !partFile().MatchString(set.Files[0].Name) {
		return nil
	}
	var mutex sync.Mutex
	var files, words, numbers int
	firstLines := map[string]bool{}
	named := map[string]facts{}
	placed := map[string]facts{}
	step := 1 + len(set.Files)/32 // a sample of the files is enough
	err := parallel.For(ctx, (len(set.Files)+step-1)/step, parallel.Requests, func(ctx context.Context, i int) error {
		t, err := (&file{File: &format.File{File: set.Files[i*step]}, set: s}).open(ctx)
		if err != nil {
			return nil // the error is reported when the file is read
		}
		columns, _, _ := t.survey(ctx, 1<<15) // errors are reported when the file is read
		mutex.Lock()
		defer mutex.Unlock()
		if t.names != nil {
			files++
			words += t.words
			numbers += t.numbers
			firstLines[t.firstLine] = true
		}
		for i, c := range columns {
			named[t.names[i]] |= c.facts
			placed[fmt.Sprintf("f%d", i)] |= c.facts
		}
		return t.Close()
	})
	s.differ, s.agree = len(firstLines) > 1, len(firstLines) == 1 && files > 1
	name := set.Files[0].Name
	mayLackHeader := !s.opts.has("header") && !s.agree && words == 0
	hasWeakEvidence, hasStrongEvidence := numbers > 0 || s.differ, numbers > 0 && s.differ
	s.headless = mayLackHeader &&
		(sparkFile().MatchString(name) && hasWeakEvidence || partFile().MatchString(name) && hasStrongEvidence)
	s.large = named
	if s.headless {
		s.large = placed
	}
	maps.DeleteFunc(s.large, func(_ string, t facts) bool { return t&hasLarge == 0 || t&hasWord != 0 })
	return err
}

// inferTypes infers the type of each column from roughly the first limit bytes of the file. Types from Options.Types
// take precedence.
func (f *file) look(ctx context.Context, limit int) (map[string]columnType, error) {
	t, err := f.open(ctx)
	if err != nil {
		return nil, err
	}
	defer t.Close()
	columns, first, err := t.survey(ctx, limit)
	if err != nil || len(columns) == 0 { // an empty file has no columns
		return nil, err
	}
	types, own := map[string]columnType{}, make([]fieldType, len(columns))
	for i, name := range t.names {
		all := columns[i].facts | f.set.large[name]
		c := columnType{typ: all.fieldType(), warn: hasZeros, guessed: true}
		c.holds = c.typ.holds()
		if c.typ == isFloat {
			c.holds &^= hasInexact | (hasPoint|hasComma)&^all
		}
		types[name], own[i] = c, columns[i].facts.fieldType()
	}
	for _, name := range slices.Sorted(maps.Keys(f.set.types)) {
		if _, ok := types[name]; !ok && !f.set.mode.Streamed { // for a stream, Options.Types may declare columns of later files
			return nil, f.Err(fault.Optionf("Options.Types specifies column %q, but the file has no such column", name))
		}
	}
	maps.Copy(types, f.set.types)
	t.noteColumns(columns, first)
	f.own.Store(&findings{own, t.notes.first})
	return types, nil
}

// typesFromSchema returns, by column name, the parsing rules that produce columns of the given types.
func (s *dataSet) typesOf(columns []format.Column) map[string]columnType {
	types := map[string]columnType{}
	for _, column := range columns {
		c := columnType{typ: fieldTypeOf(column), warn: hasZeros, guessed: s.mode.Streamed}
		if column.Fault != "" {
			c.typ = isText
		}
		c.holds = c.typ.holds()
		if c.typ == isFloat {
			c.warn |= hasInexact
			c.holds |= hasBool // a boolean column may be float64 because of its fill value for nulls
		}
		if c.typ == isFloat && s.mode.Streamed {
			c.holds = 0 // determined by the first values; see decoder.widenType
		}
		hasSeveralFiles := s.agree || s.differ
		mustMatchOtherFiles := s.mode.Exact && hasSeveralFiles
		if c.typ == isUint && mustMatchOtherFiles && facts(s.shared.Large[column.Name])&hasUnsigned == 0 {
			c.holds &^= hasUnsigned // without streaming, other files are read as int64, and the merged type is float64
		}
		types[column.Name] = c
	}
	maps.Copy(types, s.types)
	return types
}

// loadOrCompareFiles initializes the state that depends on all files of the dataset. If set covers only a subset of
// the files, it copies that state from set.Shared. Otherwise it calls compareFiles, and saves the result in
// set.Learned if that is not nil.
func (s *dataSet) compareAll(ctx context.Context, set *format.Set) error {
	if set.Shared != nil {
		s.shared = set.Shared.CSV
		s.agree = set.Shared.CSV.Agree
		s.differ = set.Shared.CSV.Differ
		s.headless = set.Shared.CSV.Headless
		return nil
	}
	err := s.compare(ctx, set)
	if set.Learned != nil {
		set.Learned.CSV = format.SharedCSV{Agree: s.agree, Differ: s.differ, Headless: s.headless, Large: map[string]uint16{}}
		for column, all := range s.large {
			set.Learned.CSV.Large[column] = uint16(all)
		}
	}
	return err
}
