package json

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"sync/atomic"

	"github.com/shardfeed/shardfeed/internal/base/fault"
	"github.com/shardfeed/shardfeed/internal/base/lazy"
	"github.com/shardfeed/shardfeed/internal/storage/format"
	"github.com/shardfeed/shardfeed/internal/storage/format/text"
	"github.com/shardfeed/shardfeed/internal/storage/note"
	"github.com/shardfeed/shardfeed/internal/storage/source"
)

// Version is the format.Format.Version of this package's formats.
const Version = 0 + text.Version

const formatName = "jsonl"

// The formats differ only in how their files are recognized.
var linesFormat, filesFormat, byContentFormat, byNameFormat lazy.Value[*format.Format]

// Lines returns the format for .jsonl and .ndjson files. They usually contain one object per line, but other layouts
// are also accepted: see fileLayout.
func Lines() *format.Format {
	return linesFormat.Get(func() *format.Format {
		return newFormat(format.Format{Suffixes: []string{".jsonl", ".ndjson"}, Sniff: looksLikeRecords})
	})
}

// Files returns the format for .json files, in which an object may span several lines. It allows for .json files that
// are metadata rather than data, such as tokenizer.json.
func Files() *format.Format {
	return filesFormat.Get(func() *format.Format {
		return newFormat(format.Format{
			Suffixes: []string{".json"},
			Sniff:    func(head []byte) bool { return looksLikeRecords(head) || objectStart().Match(normalizeHead(head)) },
			MayBeMetadata: func(_ []source.File, _ bool, head []byte) bool {
				return looksLikeSingleObject(head) || !looksLikeRecords(head)
			},
		})
	})
}

// ByContent returns the format for JSON Lines in .txt files, which it recognizes by their content.
func ByContent() *format.Format {
	return byContentFormat.Get(func() *format.Format {
		return newFormat(format.Format{Suffixes: []string{".txt"}, Sniff: looksLikeRecords, LastResort: true})
	})
}

// ByName returns the format for files that are recognized as JSON only by their extension: arrays of arrays or
// strings, and files with an error in the first line.
func ByName() *format.Format {
	return byNameFormat.Get(func() *format.Format {
		return newFormat(format.Format{Suffixes: []string{".json", ".jsonl", ".ndjson"}, LastResort: true})
	})
}

// newFormat completes f with the fields that all JSON formats share.
func newFormat(f format.Format) *format.Format {
	f.Name = formatName
	f.Version = Version
	f.Open = open
	f.Uncounted = true
	f.Takes = format.TakesJSON
	f.JSON = format.Always
	f.OnlyJSONNests = true
	return &f
}

var newline = []byte("\n")

func open(ctx context.Context, notes note.Sink, set *format.Set) ([]format.Part, error) {
	if set.Orient != "" && !slices.Contains(orients, set.Orient) {
		return nil, fault.Optionf("invalid Options.Orient %q: must be one of %s", set.Orient, strings.Join(orients, ", "))
	}
	if set.Learned != nil {
		set.Learned.Several = len(set.Files) > 1
	}
	isOnlyFile := len(set.Files) == 1 && (set.Shared == nil || !set.Shared.Several)
	return format.EachFile(func(_ context.Context, _ note.Sink, in *format.File, set *format.Set) ([]format.Part, error) {
		name := format.BareName(in.Name)
		lines := set.Field == "" && (strings.HasSuffix(name, ".jsonl") || strings.HasSuffix(name, ".ndjson"))
		f := &file{
			File:          in,
			initialLayout: fileLayout{field: set.Field, orient: set.Orient, isJSONLines: lines},
			mode:          set.Mode,
			wanted:        set.Wanted,
			isOnlyFile:    isOnlyFile,
			trustsIndex:   set.Choice.TrustsIndex,
		}
		return []format.Part{{Name: in.Name, Rows: -1, Read: f.read}}, nil
	})(ctx, notes, set)
}

// objectStart matches the start of an object.
var objectStart = lazy.Regexp(`^\{\s*"`)

// normalizeHead decodes head, the first bytes of a file, and strips the surrounding white space.
func normalizeHead(head []byte) []byte { return bytes.TrimSpace(format.DecodeBytes(head)) }

// looksLikeRecords reports whether head, the start of a file, looks like JSON Lines or like a JSON array of objects.
func looksLikeRecords(head []byte) bool {
	text := normalizeHead(head)
	if list, ok := bytes.CutPrefix(text, []byte("[")); ok {
		return bytes.HasPrefix(bytes.TrimSpace(list), []byte("{"))
	}
	first, _, more := bytes.Cut(text, newline)
	first = bytes.TrimSpace(first)
	return bytes.HasPrefix(first, []byte("{")) && (bytes.HasSuffix(first, []byte("}")) || !more && len(first) > 1)
}

// startsWithMultilineObject reports whether head begins with a pretty-printed JSON object, whose opening brace is on
// a line by itself.
func startsWithMultilineObject(head []byte) bool {
	first, rest, _ := bytes.Cut(normalizeHead(head), newline)
	return string(bytes.TrimSpace(first)) == "{" && bytes.HasPrefix(bytes.TrimSpace(rest), []byte(`"`))
}

// looksLikeSingleObject reports whether head, the start of a JSON file, has only one non-blank line and is not an
// array.
func looksLikeSingleObject(head []byte) bool {
	first, rest, _ := bytes.Cut(normalizeHead(head), newline)
	return !bytes.HasPrefix(first, []byte("[")) && len(bytes.TrimSpace(rest)) == 0
}

// file reads the rows of one JSON file, normally in parallel.
type file struct {
	*format.File
	mode          format.Mode
	wanted        format.Wanted
	initialLayout fileLayout // the layout implied by the user's options and the file extension
	isOnlyFile    bool       // whether this is the dataset's only file
	trustsIndex   bool       // see format.Choice.TrustsIndex
	// needsSequentialRead is set if segments that were decoded in parallel had incompatible columns. The file is then
	// decoded again in order, which identifies the offending row.
	needsSequentialRead atomic.Bool
}

// detectLayout determines how the file arranges its rows, and returns a warning or an error if that is ambiguous.
// It does not advance l.
func (f *file) detectLayout(ctx context.Context, l *text.Lines) (layout fileLayout, warning string, err error) {
	layout = f.initialLayout
	if l.EOF && len(bytes.TrimSpace(l.Text)) == 0 { // an empty file has no rows
		return layout, "", nil
	}
	if layout.field == "" && layout.orient == "" {
		start := bytes.TrimSpace(l.Text)
		if layout.isJSONLines && !f.isOnlyFile || !bytes.HasPrefix(start, []byte("{")) {
			return layout, "", nil
		}
		if n := objectLength(start, true); n >= 0 && n < len(start) {
			return layout, "", nil
		}
	} else if layout.orient != "" && layout.orient != "split" && layout.orient != "table" {
		return layout, "", nil
	}
	s := &tokenReader{Lines: new(*l), ctx: ctx}
	if !l.EOF {
		if s.Lines, err = text.Open(ctx, f.File); err != nil {
			return layout, "", err
		}
		defer s.Close()
	}
	var ambiguity error
	s.readAtPath(layout.field, func() {
		if s.peek() != '{' {
			s.err = io.EOF // an array needs no further detection
			return
		}
		members := s.summarizeMembers(&layout)
		if layout.orient == "" {
			warning, ambiguity = layout.detect(members, f.isOnlyFile)
		}
	})
	isArray := s.err == io.EOF
	isMalformedRow := errors.Is(s.err, errSyntax) && layout.orient == "row" // reported when the rows are read
	if isArray || isMalformedRow {
		return f.initialLayout, "", nil
	}
	hasMoreValues := s.peek() != 0
	if hasMoreValues && f.initialLayout.orient == "" {
		return f.initialLayout, "", nil
	}
	if s.err == nil && ambiguity != nil && !f.trustsIndex {
		return layout, "", f.Err(ambiguity)
	}
	return layout, warning, s.err
}

func (f *file) read(ctx context.Context, notes note.Sink, write func([]format.Column) error) error {
	l, err := text.Open(ctx, f.File)
	if err != nil {
		return err
	}
	defer l.Close()
	layout, warning, err := f.detectLayout(ctx, l)
	if err != nil {
		return err
	}
	next := l.NextNonBlank
	list := bytes.HasPrefix(bytes.TrimSpace(l.Text), []byte("["))
	switch plain := layout.field == "" && slices.Contains([]string{"", "records", "row"}, layout.orient); {
	case !plain || list && layout.orient != "row" && !looksLikeRecords(l.Text):
		var stop func()
		next, stop = layout.iterRecords(&tokenReader{Lines: l, ctx: ctx})
		defer stop()
	case list:
		l.Text = l.Text[bytes.IndexByte(l.Text, '[')+1:]
		next = (&arrayReader{Lines: l, skipsBadRows: f.mode.Skip != nil}).next
	case startsWithMultilineObject(l.Text) || layout.orient == "row" && !layout.isJSONLines:
		next = func(ctx context.Context) ([]byte, error) { return nextObject(ctx, l) }
	}
	err = f.readRows(ctx, notes, l.Segments(next), write)
	if warning == "" {
		return err
	} else if err != nil {
		return fault.Option("Options.Orient", fmt.Errorf("%w (%s)", err, warning))
	}
	notes.Warn(f.Name + ": " + warning)
	return nil
}

func (f *file) readRows(
	ctx context.Context, notes note.Sink, nextSegment func(context.Context) (*text.Segment, error), write func([]format.Column) error,
) error {
	if f.mode.Streamed {
		return text.ParallelDecoder{File: f.Name, Next: nextSegment, Columns: estimateColumns, Decode: f.decodeStreamed, Serial: true}.Read(ctx, notes, write)
	}
	if f.needsSequentialRead.Load() {
		o := f.newDecoder(notes, f.mode, format.NewRows(f.Name, write))
		for {
			p, err := nextSegment(ctx)
			if err == io.EOF {
				return o.rows.Flush()
			} else if err != nil {
				return err
			}
			if err := o.decodeSegment(notes, p); err != nil {
				return err
			}
		}
	}
	schema := schemaTracker{columns: map[string]format.Column{}, objects: map[string]bool{}}
	// Reuse decoders for wide rows, where a segment has too few rows to amortize learning the keys.
	idle := make(chan *Decoder, text.Workers(ctx))
	reader := text.ParallelDecoder{File: f.Name, Next: nextSegment, Columns: estimateColumns}
	reader.Decode = func(_ context.Context, notes note.Sink, p *text.Segment, rows *format.Rows) error {
		var o *Decoder
		select {
		case o = <-idle:
			o.root.reset()
		default:
			o = f.newDecoder(notes, f.mode, rows)
		}
		o.rows, o.isPartial = rows, true
		err := o.decodeSegment(notes, p)
		if err == nil && rows.Width() > manyColumns {
			idle <- o // never blocks, because there are no more decoders than workers
		}
		return err
	}
	err := reader.Read(ctx, notes, func(columns []format.Column) error {
		if !schema.add(columns) {
			return errIncompatibleRows
		}
		return write(columns)
	})
	if errors.Is(err, errIncompatibleRows) || errors.Is(err, format.ErrNoValue) {
		f.needsSequentialRead.Store(true)
		return format.ErrAgain
	}
	return err
}

// newDecoder returns a Decoder that warns about empty objects only in the columns that the user requested.
func (f *file) newDecoder(notes note.Sink, mode format.Mode, rows *format.Rows) *Decoder {
	o := NewDecoder(notes, mode, rows)
	o.wanted = f.wanted
	return o
}

// estimateColumns estimates the number of columns in p by counting the keys in its first record.
func estimateColumns(p *text.Segment) int { return bytes.Count(p.Record(0), []byte(`":`)) }

var errIncompatibleRows = errors.New("cannot combine JSON rows: their keys or value types differ too much")

// decodeSegment decodes each JSON record in p, and appends it to o.rows as one row.
func (o *Decoder) decodeSegment(notes note.Sink, p *text.Segment) error {
	defersConflicts := o.isPartial && o.mode.Plan == nil // the caller resolves conflicts between rows
	for i := range p.Ends {
		text := bytes.TrimRight(p.Record(i), "\r\n") // so that an error at the end of the record reports the right line
		o.line = p.Lines[i]
		err := o.decodeRow(text)
		if err == nil {
			needsColumn := o.mode.Plan != nil && o.mode.Plan.First != "" && o.rows.Width() == 0
			if needsColumn && (i == len(p.Ends)-1 || o.rows.Len() >= format.BlockBytes/16) {
				o.rows.Column(o.mode.Plan.First) // rows need at least one column before they are written
			}
			if o.isPartial && o.rows.Len()*o.rows.Width() > 8*format.BlockBytes {
				return errIncompatibleRows // padding the whole segment with nulls would take too much memory
			}
			err = o.rows.End()
		} else if defersConflicts && err != errIrregularRow && o.isValidInIsolation(text) {
			return errIncompatibleRows // the row conflicts with an earlier row, which may be the bad one
		} else {
			err = o.rows.Skip(notes, o.mode, o.rows.ErrAt(p.Lines[i]+bytes.Count(text[:o.pos], newline), err))
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// isValidInIsolation reports whether the JSON record text decodes without an error when earlier rows are ignored. It
// emits no warnings.
func (o *Decoder) isValidInIsolation(text []byte) bool {
	return NewDecoder(note.Discard, o.mode, format.NewRows("", nil)).decodeRow(text) == nil
}

// schemaTracker accumulates the columns and nested object names seen in decoded JSON, to detect conflicts between
// blocks of rows.
type schemaTracker struct {
	columns map[string]format.Column
	objects map[string]bool
	last    []format.Column // the column types from the previous call to add, cached because they rarely change
}

// add merges columns into the schema. It returns false if a name or type conflicts with an earlier column, or if
// there are too many columns.
func (n *schemaTracker) add(columns []format.Column) bool {
	n.last = append(n.last, make([]format.Column, max(0, len(columns)-len(n.last)))...)
	for i := range columns {
		c, last := &columns[i], &n.last[i]
		if c.Kind == last.Kind && c.Field.Equal(last.Field) {
			continue
		}
		*last = c.Empty()
		old, known := n.columns[c.Name]
		to, err := format.Merge(old, *c)
		n.columns[c.Name] = to
		if known && err == nil {
			continue
		}
		if known || n.objects[c.Name] || len(n.columns) > maxColumns {
			return false
		}
		for i := range len(c.Name) {
			if c.Name[i] != '.' {
				continue
			}
			if _, value := n.columns[c.Name[:i]]; value {
				return false
			}
			n.objects[c.Name[:i]] = true
		}
	}
	return true
}

// arrayReader reads the elements of a top-level JSON array one at a time.
type arrayReader struct {
	*text.Lines
	skipsBadRows         bool
	hasStarted, hasEnded bool
}

// next returns the text of the next object, or io.EOF after the last one.
func (l *arrayReader) next(ctx context.Context) ([]byte, error) {
	if l.hasEnded {
		if _, err := l.NextNonBlank(ctx); err != nil {
			return nil, err
		}
		return nil, l.File.Err(fault.Optionf("line %d: unexpected data after the JSON array; %s", l.Line, arrayLinesAdvice))
	}
	text, err := l.Record(ctx, func(text []byte) int { return objectLength(text, false) })
	if err != nil && err != io.EOF {
		return nil, err
	}
	item, ended := bytes.CutSuffix(text, []byte("]"))
	if !ended && !bytes.HasSuffix(text, []byte(",")) {
		return nil, l.File.Err(format.ExplainEOF(io.EOF))
	}
	l.hasEnded = ended
	if !l.hasStarted && ended && len(bytes.TrimSpace(item)) == 0 {
		return l.next(ctx)
	}
	if ended && len(bytes.TrimSpace(item)) == 0 && !l.skipsBadRows {
		return nil, l.File.Err(fmt.Errorf("line %d: the JSON array has a trailing comma; remove it", l.Line))
	}
	l.hasStarted = true
	return bytes.TrimSuffix(item, []byte(",")), nil
}

// nextObject returns the text of the next JSON object, which may span several lines, or io.EOF.
func nextObject(ctx context.Context, l *text.Lines) ([]byte, error) {
	text, err := l.Record(ctx, func(text []byte) int { return objectLength(text, true) })
	if err == nil && len(bytes.TrimSpace(text)) == 0 {
		return nil, io.EOF
	}
	return text, err
}

// objectLength returns the length of the first JSON object or array in text, or -1 if it is incomplete. If
// isStandalone is false, the value is an array element, and the length includes the comma or closing bracket that
// follows it.
func objectLength(text []byte, isStandalone bool) int {
	depth := 0
	for i := 0; i < len(text); i++ {
		switch text[i] {
		case '"':
			for i++; i < len(text) && text[i] != '"'; i++ {
				if text[i] == '\\' {
					i++
				}
			}
		case '{', '[':
			depth++
		case '}', ']', ',':
			if depth <= 0 {
				return i + 1
			}
			if text[i] != ',' {
				depth--
			}
			if isStandalone && depth == 0 {
				return i + 1
			}
		}
	}
	return -1
}
