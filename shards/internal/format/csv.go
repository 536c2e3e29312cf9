package format

import (
	"bytes"
	"context"
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
)

// csvs are tables as text. The separator, the quoting and the header are detected, unless
// Options.CSV has them.
//
// Empty fields are null. A column has the type that fits all other values, unless
// Options.Types has one.
var csvs = Format{
	Name:     "csv",
	Suffixes: []string{".csv", ".tsv"},
	Open:     openCSVs,
}

// tables are such files with other names.
var tables = Format{
	Name:     "csv",
	Suffixes: []string{".txt", ".tab", ".data"},
	Is:       isTable,
	Aside:    always,
	Open:     openCSVs,
}

// isTable reports whether all lines have the same number of fields, and more than one, or are
// a matrix of numbers.
func isTable(head []byte) bool {
	if len(head) < 4096 { // it is the whole file, and the last line may lack its end
		head = ended(head)
	}
	if separator, all := separatorOf(newCSVHead(head)); all {
		return !bytes.Contains(head, []byte{separator, ' '}) // as in prose
	}
	if !bytes.Contains(head, newline) { // a wide matrix
		head = ended(head[:bytes.LastIndexByte(head, ' ')+1])
	}
	columns, _ := findMatrix(newCSVHead(head))
	return columns > 0
}

// csvSet is what the CSV files of a data set have in common.
type csvSet struct {
	opts  *csvOptions
	types map[string]csvColumn // of Options.Types

	agree, differ bool             // whether several files have the same first row, or different ones
	headless      bool             // whether Spark has written the files without a header
	large         map[string]facts // of columns whose large numbers decide the type in all files

	mutex sync.Mutex
	said  map[string][]string // warnings by kind
}

// csvFile is a file of a csvSet.
type csvFile struct {
	*File
	set     *csvSet
	quoting atomic.Int32 // that a row behind the head has shown
	layout  atomic.Pointer[csvLayout]
	own     atomic.Pointer[csvFindings]
}

// csvFindings is what look has found in one file.
type csvFindings struct {
	types []fieldType
	notes map[[2]string]csvNote
}

func openCSVs(ctx context.Context, set *Set) ([]Part, error) {
	opts, err := parseCSVOptions(set.CSV)
	if err != nil {
		return nil, err
	}
	s := &csvSet{opts: opts, types: map[string]csvColumn{}, said: map[string][]string{}}
	for column, name := range set.Types {
		t := fieldType(slices.Index(fieldTypes, name))
		if t < 0 {
			return nil, fmt.Errorf("column %q can't have the type %q: use one of %s (Options.Types), or uint64 or category", column, name, strings.Join(fieldTypes[isBool:isUint], ", "))
		}
		s.types[column] = csvColumn{typ: t, holds: t.holds()}
	}
	if err := set.compareCSV(ctx, s); err != nil {
		return nil, err
	}
	return eachFile(func(_ context.Context, file *File, _ Options) ([]Part, error) {
		f := &csvFile{File: file, set: s}
		g := &guess[map[string]csvColumn]{look: f.look, rows: f.rows, of: s.typesOf}
		return []Part{g.part(file.Name)}, nil
	})(ctx, set)
}

// The names of the files that Spark writes, and those of similar tools.
var (
	sparkFile = regexp.MustCompile(`(^|/)part-\d{5,}-[^/]*c\d{3}\.[^/]*$`)
	partFile  = regexp.MustCompile(`(^|/)part-\d{5}[^/]*$`)
)

// compare looks at the start of some files for what no single file tells: whether the first row
// is a header, and which type holds the large numbers of all.
func (s *csvSet) compare(ctx context.Context, set *Set) error {
	if len(set.Files) == 0 || len(set.Files) == 1 && !partFile.MatchString(set.Files[0].Name) {
		return nil
	}
	var mutex sync.Mutex
	var files, words, numbers int
	firstLines, named, placed := map[string]bool{}, map[string]facts{}, map[string]facts{}
	step := 1 + len(set.Files)/32 // some files are enough
	err := together(ctx, (len(set.Files)+step-1)/step, func(ctx context.Context, i int) error {
		t, err := (&csvFile{File: &File{set.Files[i*step]}, set: s}).open(ctx)
		if err != nil {
			return nil // reading it returns the error
		}
		columns, _, _ := t.survey(ctx, 1<<15) // likewise
		mutex.Lock()
		defer mutex.Unlock()
		if t.names != nil {
			files, words, numbers, firstLines[t.firstLine] = files+1, words+t.words, numbers+t.numbers, true
		}
		for i, c := range columns {
			named[t.names[i]] |= c.facts
			placed[fmt.Sprintf("f%d", i)] |= c.facts
		}
		return t.Close()
	})
	s.differ, s.agree = len(firstLines) > 1, len(firstLines) == 1 && files > 1
	name := set.Files[0].Name
	s.headless = !s.opts.has("header") && !s.agree && words == 0 &&
		(sparkFile.MatchString(name) && (numbers > 0 || s.differ) || partFile.MatchString(name) && numbers > 0 && s.differ)
	if s.large = named; s.headless {
		s.large = placed
	}
	maps.DeleteFunc(s.large, func(_ string, t facts) bool { return t&hasLarge == 0 || t&hasWord != 0 })
	return err
}

// look returns the types of the columns, by about the first limit bytes of the file.
func (f *csvFile) look(ctx context.Context, limit int) (map[string]csvColumn, error) {
	t, err := f.open(ctx)
	if err != nil {
		return nil, err
	}
	defer t.Close()
	columns, first, err := t.survey(ctx, limit)
	if err != nil || len(columns) == 0 { // an empty file has no columns
		return nil, err
	}
	types, own := map[string]csvColumn{}, make([]fieldType, len(columns))
	for i, name := range t.names {
		all := columns[i].facts | f.set.large[name]
		c := csvColumn{typ: all.fieldType(), warn: hasZeros, guessed: true}
		if c.holds = c.typ.holds(); c.typ == isFloat {
			c.holds &^= hasInexact | (hasPoint|hasComma)&^all
		}
		types[name], own[i] = c, columns[i].facts.fieldType()
	}
	for _, name := range slices.Sorted(maps.Keys(f.set.types)) {
		if _, ok := types[name]; !ok {
			return nil, f.wrong(fmt.Errorf("it has no column %q, which has a type (Options.Types)", name))
		}
	}
	maps.Copy(types, f.set.types)
	t.noteColumns(columns, first)
	f.own.Store(&csvFindings{own, t.notes.first})
	return types, nil
}

// typesOf returns the types that give these columns.
func (s *csvSet) typesOf(columns []Column) map[string]csvColumn {
	types := map[string]csvColumn{}
	for _, column := range columns {
		c := csvColumn{typ: fieldTypeOf(column), warn: hasZeros}
		if column.Fault != "" {
			c.typ = isText
		}
		if c.holds = c.typ.holds(); c.typ == isFloat {
			c.warn |= hasInexact
			c.holds |= hasBool // the value for their nulls may need float64
		}
		types[column.Name] = c
	}
	maps.Copy(types, s.types)
	return types
}
