package csv

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"math"
	"slices"
	"strings"
	"sync"
	"sync/atomic"

	"github.com/shardfeed/shardfeed/internal/base/fault"
	"github.com/shardfeed/shardfeed/internal/base/lazy"
	"github.com/shardfeed/shardfeed/internal/base/parallel"
	"github.com/shardfeed/shardfeed/internal/storage/format"
	"github.com/shardfeed/shardfeed/internal/storage/format/text"
	"github.com/shardfeed/shardfeed/internal/storage/note"
	"github.com/shardfeed/shardfeed/internal/storage/source"
)

// Version is the format.Format.Version of this package's formats.
const Version = 0 + text.Version

// ChecksVersion is the format.Format.ChecksVersion of this package's formats.
const ChecksVersion = 4

// These extensions identify a CSV file regardless of its contents. If Format referred to a variable instead, it would
// be initialized at startup, and every program would link this package's reader.
const csvSuffix, tsvSuffix = ".csv", ".tsv"

// Format reads files with the extension .csv or .tsv.
var Format = &format.Format{
	Name:          "csv",
	Version:       Version,
	ChecksVersion: ChecksVersion,
	Suffixes:      []string{csvSuffix, tsvSuffix},
	Open:          open,
	Uncounted:     true,
	Takes:         format.TakesCSV,
	Flat:          format.Always,
}

// ByContent reads CSV files with generic extensions such as .txt, which it recognizes by their content.
var ByContent = &format.Format{
	Name:          "csv",
	Version:       Version,
	ChecksVersion: ChecksVersion,
	Suffixes:      []string{".txt", ".tab", ".data"},
	Sniff:         looksLikeTable,
	Open:          open,
	Uncounted:     true,
	LastResort:    true,
	Select:        rejectPlainText,
	Takes:         format.TakesCSV,
	Flat:          format.Always,
}

// rejectPlainText implements Format.Select. It returns nil if most of the first ten files contain plain text rather
// than tables, and returns files otherwise. One file is not enough evidence, because a short text may look like a
// table by chance.
func rejectPlainText(ctx context.Context, _, files []source.File) []source.File {
	first := files[:min(len(files), 10)]
	prose, tables, numberLists := 0, 0, 0
	for _, f := range first {
		head, err := format.Head(ctx, f) // discover.Find reports a storage failure
		if err != nil || len(head) == 0 {
			continue
		}
		switch {
		case !text.Format.HasSuffix(f.Name) || looksLikeTable(head):
			tables++
		case len(bytes.Trim(head, "0123456789+-. \t\r\n")) == 0:
			numberLists++
		default:
			prose++
		}
	}
	if tables == 0 { // beside a table of features, a list of numbers contains its targets
		prose += numberLists
	}
	if 2*prose > len(first) {
		return nil
	}
	return files
}

var newline = []byte("\n")

// looksLikeTable reports whether head, the start of a file, is tabular: either all lines have the same number of
// fields (at least two), or they form a space-separated matrix of numbers.
func looksLikeTable(head []byte) bool {
	isWholeFile := len(head) < 4096
	head = format.DecodeBytes(head)
	if isWholeFile { // the last line may lack a newline
		head = ensureNewline(head)
	}
	h := newHead(head)
	if separator, all := guessSeparator(h); all {
		return !h.splitsSpecialToken(separator) && !h.looksLikeProse(separator)
	}
	if !bytes.Contains(head, newline) { // possibly a matrix whose first line is longer than head
		head = ensureNewline(head[:bytes.LastIndexByte(head, ' ')+1])
	}
	columns, _ := findMatrix(newHead(head))
	return columns > 0
}

// looksLikeProse reports whether separator is punctuation. A space after it suggests that, except in a quoted field or
// in a table with a numeric column.
func (h fileHead) looksLikeProse(separator byte) bool {
	rows := h.rows(dialect{separator: separator})
	completeLines := h.text[:bytes.LastIndexByte(h.text, '\n')+1]
	if !bytes.Contains(quotedText().ReplaceAllLiteral(completeLines, []byte("text")), []byte(separatorText(separator)+" ")) {
		return false
	}
	first := rows[len(rows)-1].fields[0]
	opensBracket := bytes.ContainsAny(first, "([{") && !bytes.ContainsAny(first, ")]}") // as in a list or a function call
	return opensBracket || !rows.hasNumericColumn()
}

// dataset holds the settings and state shared by all CSV files of a dataset.
type dataset struct {
	mode      format.Mode
	wanted    format.Wanted
	opts      *options
	types     map[string]columnType // the parsed Options.Types
	hashes    format.Hashes
	widenings format.Widenings

	hasExplicitFormat bool // whether Options.Format is set

	trustsIndex  bool   // see format.Choice.TrustsIndex
	decimalMarks traits // the decimal marks that the sampled files show

	// Whether the sampled files all start with the same row, or with different rows. Both are false for a single
	// file.
	firstRowsMatch, firstRowsDiffer bool
	isHeaderless                    bool              // whether the files are Spark output without a header row
	largeNumberTraits               map[string]traits // the value traits of columns whose large or padded numbers affect all files
	textColumns                     map[string]bool   // the columns that contain text in any sampled file
	shared                          format.SharedCSV  // the result of an earlier compareFiles call on the whole dataset

	mutex    sync.Mutex
	reported map[string][]string // the warnings reported so far, by format string
}

// file is one CSV file, together with the detection results that are cached between reads.
type file struct {
	*format.File
	set      *dataset
	quoting  atomic.Int32 // a quoting style that was discovered only after initial detection, or 0
	layout   atomic.Pointer[layout]
	inferred atomic.Pointer[inferenceResult]
}

// inferenceResult holds the column types and warnings that inferTypes derived from a single file.
type inferenceResult struct {
	types    []fieldType
	warnings map[[2]string]warning
}

func open(ctx context.Context, notes note.Sink, set *format.Set) ([]format.Part, error) {
	opts, err := parseOptions(set.CSV)
	if err != nil {
		return nil, err
	}
	opts.cardNames = set.Names
	s := &dataset{opts: opts, mode: set.Mode, wanted: set.Wanted, types: map[string]columnType{}, reported: map[string][]string{}}
	s.hasExplicitFormat = set.Format != ""
	for column, name := range set.Types {
		t := fieldType(slices.Index(fieldTypeNames, name))
		if t < 0 {
			return nil, fault.Optionf("column %q has unknown type %q; Options.Types accepts %s, uint64, category or hash:N",
				column, name, strings.Join(fieldTypeNames[typeBool:typeUint], ", "))
		}
		s.types[column] = columnType{typ: t, allowed: t.allowedTraits()}
	}
	s.widenings = set.Widenings
	for column, widening := range set.Widenings {
		if widening.Text { // cells keep their spelling, as in the training split
			s.types[column] = columnType{typ: typeText, allowed: typeText.allowedTraits()}
		}
	}
	for column := range set.Hashes {
		s.types[column] = columnType{typ: typeText, allowed: typeText.allowedTraits()}
	}
	s.hashes, s.trustsIndex = set.Hashes, set.Choice.TrustsIndex
	if err := s.loadOrCompareFiles(ctx, notes, set); err != nil {
		return nil, err
	}
	return format.EachFile(func(_ context.Context, _ note.Sink, in *format.File, _ *format.Set) ([]format.Part, error) {
		f := &file{File: in, set: s}
		g := &format.TypeInference[map[string]columnType]{Infer: f.inferTypes, ReadRows: f.readRows, FromColumns: s.typesFromSchema, NoRescan: s.mode.Streamed}
		return []format.Part{g.Part(in.Name)}, nil
	})(ctx, notes, set)
}

// Patterns for the names of output files from Spark and similar tools.
var (
	sparkFile = lazy.Regexp(`(^|/)part-\d{5,}-[^/]*c\d{3}\.[^/]*$`)
	partFile  = lazy.Regexp(`(^|/)part-\d{5}[^/]*$`)
)

// compareFiles samples the start of up to 32 files to decide two things that no single file reveals: whether the
// first row is a header, and which columns contain large numbers that affect their type in all files. It stores the
// results in s.
func (s *dataset) compareFiles(ctx context.Context, notes note.Sink, set *format.Set) error {
	if len(set.Files) == 0 || len(set.Files) == 1 && !partFile().MatchString(set.Files[0].Name) {
		return nil
	}
	var mutex sync.Mutex
	var files, words, numbers int
	firstLines := map[string]bool{}
	byName := map[string]traits{}
	byPosition := map[string]traits{}
	step := 1 + len(set.Files)/32 // a sample of the files is enough
	widths := make([]fileWidth, (len(set.Files)+step-1)/step)
	err := parallel.For(ctx, len(widths), parallel.Requests, func(ctx context.Context, i int) error {
		t, err := (&file{File: &format.File{File: set.Files[i*step]}, set: s}).openUnchecked(ctx, notes)
		if fault.IsStorageFailure(err) {
			return err
		} else if err != nil {
			return nil // invalid contents are reported when the file is read
		}
		columns, _, err := t.collectStats(ctx, notes, 1<<15)
		if fault.IsStorageFailure(err) {
			return errors.Join(err, t.Close())
		}
		mutex.Lock()
		defer mutex.Unlock()
		if t.names != nil {
			files++
			words += t.textHeads
			numbers += t.numericHeads
			firstLines[t.firstLine] = true
			widths[i] = fileWidth{t.File.Name, len(t.names), t.isUnnamed[len(t.names)-1], t.hasNames}
		}
		if t.notation.decimal == 0 {
			s.decimalMarks |= decimalMarks(columns)
		}
		for i, c := range columns {
			byName[t.names[i]] |= c.traits
			byPosition[fmt.Sprintf("f%d", i)] |= c.traits
		}
		return t.Close()
	})
	s.firstRowsDiffer, s.firstRowsMatch = len(firstLines) > 1, len(firstLines) == 1 && files > 1
	name := set.Files[0].Name
	mayLackHeader := !s.opts.isSet("header") && !s.firstRowsMatch && words == 0
	hasWeakEvidence, hasStrongEvidence := numbers > 0 || s.firstRowsDiffer, numbers > 0 && s.firstRowsDiffer
	s.isHeaderless = mayLackHeader &&
		(sparkFile().MatchString(name) && hasWeakEvidence || partFile().MatchString(name) && hasStrongEvidence)
	s.largeNumberTraits = byName
	if s.isHeaderless {
		s.largeNumberTraits = byPosition
	}
	s.textColumns = map[string]bool{}
	for column, all := range s.largeNumberTraits {
		s.textColumns[column] = all&hasText != 0
	}
	maps.DeleteFunc(s.largeNumberTraits, func(_ string, t traits) bool { return t&(hasLarge|hasLeadingZeros) == 0 || t&hasText != 0 })
	widths = slices.DeleteFunc(widths, func(w fileWidth) bool { return w.fields == 0 || w.hasNames && !s.isHeaderless })
	return cmp.Or(err, checkWidths(widths, set.Choice))
}

// fileWidth describes the first row of a file. An empty field at its end may only be a trailing separator.
type fileWidth struct {
	file                    string
	fields                  int
	endsWithEmpty, hasNames bool
}

// checkWidths raises a doubt if files without a header have different widths, as features and their targets have.
func checkWidths(widths []fileWidth, choice format.Choice) error {
	for _, a := range widths {
		if i := slices.IndexFunc(widths, func(b fileWidth) bool { return b.fields < a.fields-1 || b.fields < a.fields && !a.endsWithEmpty }); i >= 0 {
			cause := fmt.Sprintf("%s and %s seem to belong to different tables: they have no header, and %d and %d columns, "+
				"but their rows would be stacked", a.file, widths[i].file, a.fields, widths[i].fields)
			return choice.Check(note.Doubt{Cause: cause, Advice: "open each table separately, or write their columns side by side into one file"})
		}
	}
	return nil
}

// inferTypes infers the type of each column from roughly the first limit bytes of the file. Types from Options.Types
// take precedence.
func (f *file) inferTypes(ctx context.Context, notes note.Sink, limit int) (map[string]columnType, error) {
	t, err := f.open(ctx, notes)
	if err != nil {
		return nil, err
	}
	defer t.Close()
	columns, first, err := t.collectStats(ctx, notes, limit)
	if err != nil || len(columns) == 0 { // an empty file has no columns
		return nil, err
	}
	ambiguous := t.ambiguousColumns(columns)
	if len(ambiguous) > 0 && limit < math.MaxInt && !f.set.mode.Streamed { // a later row may show the decimal mark
		return f.inferTypes(ctx, notes, math.MaxInt)
	}
	types, fileTypes := map[string]columnType{}, make([]fieldType, len(columns))
	for i, name := range t.names {
		types[name] = t.inferColumnType(notes, name, columns[i].traits|f.set.largeNumberTraits[name], ambiguous[name])
		fileTypes[i] = columns[i].traits.inferredType()
	}
	for _, name := range slices.Sorted(maps.Keys(f.set.types)) {
		// For a stream, Options.Types may declare columns of later files. A column may also come from a directory's name.
		mayBeMissing := format.HasPartition(f.File.File, name) || f.set.hashes[name] > 0 || f.set.widenings[name].Text
		if _, ok := types[name]; !ok && !f.set.mode.Streamed && !mayBeMissing {
			return nil, f.Err(fault.Optionf("Options.Types specifies column %q, but the file has no such column", name))
		}
	}
	maps.Copy(types, f.set.types)
	t.addColumnWarnings(columns, first)
	f.inferred.Store(&inferenceResult{fileTypes, t.warnings.first})
	return types, nil
}

// typesFromSchema returns, by column name, the parsing rules that produce columns of the given types.
func (s *dataset) typesFromSchema(columns []format.Column) map[string]columnType {
	types := map[string]columnType{}
	for _, column := range columns {
		c := columnType{typ: fieldTypeOf(column), isInferred: s.mode.Streamed, isMerged: true}
		if column.Fault != "" {
			c.typ = typeText
		}
		c.allowed = c.typ.allowedTraits()
		if s.mode.Streamed && c.typ != typeText && !s.trustsIndex {
			c.allowed &^= hasPadding
		}
		if c.typ == typeFloat {
			c.allowed |= hasBool // a boolean column may be float64 because of its fill value for nulls
		}
		if c.typ == typeFloat && s.mode.Streamed {
			c.allowed = 0 // determined by the first values; see decoder.widenType
		}
		hasSeveralFiles := s.firstRowsMatch || s.firstRowsDiffer
		mustMatchOtherFiles := s.mode.Exact && hasSeveralFiles
		if c.typ == typeUint && mustMatchOtherFiles && traits(s.shared.Large[column.Name])&hasUnsigned == 0 {
			c.allowed &^= hasUnsigned // without streaming, other files are read as int64, and the merged type is float64
		}
		types[column.Name] = c
	}
	maps.Copy(types, s.types)
	return types
}

// loadOrCompareFiles initializes the state that depends on all files of the dataset. If set covers only a subset of
// the files, it copies that state from set.Shared. Otherwise it calls compareFiles, and saves the result in
// set.Learned if that is not nil.
func (s *dataset) loadOrCompareFiles(ctx context.Context, notes note.Sink, set *format.Set) error {
	if set.Shared != nil {
		s.shared = set.Shared.CSV
		s.decimalMarks = traits(set.Shared.CSV.Marks)
		s.firstRowsMatch = set.Shared.CSV.Agree
		s.firstRowsDiffer = set.Shared.CSV.Differ
		s.isHeaderless = set.Shared.CSV.Headless
		return nil
	}
	err := s.compareFiles(ctx, notes, set)
	if set.Learned != nil {
		set.Learned.CSV = format.SharedCSV{Agree: s.firstRowsMatch, Differ: s.firstRowsDiffer, Headless: s.isHeaderless, Large: map[string]uint16{}}
		set.Learned.CSV.Marks = uint16(s.decimalMarks)
		for column, all := range s.largeNumberTraits {
			set.Learned.CSV.Large[column] = uint16(all)
		}
	}
	return err
}
