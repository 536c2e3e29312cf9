package format

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"regexp"
	"slices"
	"strings"
	"sync/atomic"

	"github.com/shardfeed/shardfeed/shards/internal/source"
)

// jsonl are files with a JSON object on each line, or with another layout: see jsonLayout.
//
// Lists of numbers are columns, and other lists are JSON. A member that is null in all
// rows has no column, since it could be anything.
var jsonl = Format{
	Name:     "jsonl",
	Suffixes: []string{".jsonl", ".ndjson"},
	Is:       isJSONL,
	Open:     openJSON,
}

// jsons are files that end in .json. Some, such as tokenizer.json, are not data. An object may have
// several lines there.
var jsons = Format{
	Name:     "jsonl",
	Suffixes: []string{".json"},
	Is:       func(head []byte) bool { return isJSONL(head) || objectStart.Match(asciiOf(head)) },
	Aside:    func(_ []source.File, _ bool, head []byte) bool { return isObject(head) || !isJSONL(head) },
	Open:     openJSON,
}

// jsonTexts are such files with any name.
var jsonTexts = Format{Name: "jsonl", Suffixes: []string{".txt"}, Is: isJSONL, Aside: always, Open: openJSON}

// otherJSON are files that only their names call JSON: lists of lists or texts, and files with an
// error in line 1.
var otherJSON = Format{Name: "jsonl", Suffixes: []string{".json", ".jsonl", ".ndjson"}, Open: openJSON}

// always is for Format.Aside.
func always([]source.File, bool, []byte) bool { return true }

func openJSON(ctx context.Context, set *Set) ([]Part, error) {
	if set.Orient != "" && !slices.Contains(orients, set.Orient) {
		return nil, fmt.Errorf("unknown layout %q in Options.Orient: use one of %s", set.Orient, strings.Join(orients, ", "))
	}
	return eachFile(func(_ context.Context, in *File, opts Options) ([]Part, error) {
		name := bare(in.Name)
		lines := opts.Field == "" && (strings.HasSuffix(name, ".jsonl") || strings.HasSuffix(name, ".ndjson"))
		f := &jsonFile{File: in, given: jsonLayout{field: opts.Field, orient: opts.Orient, lines: lines}, alone: set.alone()}
		return []Part{{Name: in.Name, Rows: -1, Read: f.read}}, nil
	})(ctx, set)
}

// objectStart matches the start of an object.
var objectStart = regexp.MustCompile(`^\{\s*"`)

// asciiOf returns the first bytes of a file without a byte order mark and white space around them.
// Of UTF-16, only ASCII characters come out right.
func asciiOf(head []byte) []byte {
	if isUTF16(head) {
		head = bytes.ReplaceAll(head[2:], []byte{0}, nil)
	}
	return bytes.TrimSpace(bytes.TrimPrefix(head, byteOrderMark))
}

// isJSONL reports whether a file has objects on its first line, or a list of them.
func isJSONL(head []byte) bool {
	text := asciiOf(head)
	if list, ok := bytes.CutPrefix(text, []byte("[")); ok {
		return bytes.HasPrefix(bytes.TrimSpace(list), []byte("{"))
	}
	first, _, more := bytes.Cut(text, newline)
	first = bytes.TrimSpace(first)
	return bytes.HasPrefix(first, []byte("{")) && (bytes.HasSuffix(first, []byte("}")) || !more && len(first) > 1)
}

// isLongObject reports whether a file begins with an object that has several lines.
func isLongObject(head []byte) bool {
	first, rest, _ := bytes.Cut(bytes.TrimSpace(bytes.TrimPrefix(head, byteOrderMark)), newline)
	return string(bytes.TrimSpace(first)) == "{" && bytes.HasPrefix(bytes.TrimSpace(rest), []byte(`"`))
}

// isObject reports whether a file has a single object, as far as its first bytes tell.
func isObject(head []byte) bool {
	first, rest, _ := bytes.Cut(asciiOf(head), newline)
	return !bytes.HasPrefix(first, []byte("[")) && len(bytes.TrimSpace(rest)) == 0
}

// jsonFile reads objects on all cores.
type jsonFile struct {
	*File
	given jsonLayout // by the user
	alone bool       // whether the data set has no other file
	// together is set if passages of the file don't fit together. Then it is read from
	// first to last, which finds the row at fault.
	together atomic.Bool
}

// layout finds the layout of the file, and a warning about it. It leaves l at the start.
func (f *jsonFile) layout(ctx context.Context, l *lines) (layout jsonLayout, warning string, err error) {
	layout = f.given
	if layout.field == "" && layout.orient == "" {
		text := bytes.TrimSpace(l.text)
		if layout.lines && !f.alone || !bytes.HasPrefix(text, []byte("{")) {
			return layout, "", nil
		}
		if n := endOf(text, true); n >= 0 && n < len(text) {
			return layout, "", nil
		}
	} else if layout.orient != "" && layout.orient != "split" && layout.orient != "table" {
		return layout, "", nil
	}
	s := &jsonStream{lines: new(*l), ctx: ctx}
	if !l.eof {
		if s.lines, err = openLines(ctx, f.File); err != nil {
			return layout, "", err
		}
		defer s.Close()
	}
	s.within(layout.field, func() {
		if s.peek() != '{' {
			s.err = io.EOF // a list needs no closer look
		} else if members := s.outlines(&layout); layout.orient == "" {
			warning = layout.detect(members, f.alone)
		}
	})
	if s.err == io.EOF || errors.Is(s.err, errSyntax) && layout.orient == "row" || s.peek() != 0 && f.given.orient == "" {
		return f.given, "", nil // a list, or several objects, or an error that reading them reports
	}
	return layout, warning, s.err
}

func (f *jsonFile) read(ctx context.Context, write func([]Column) error) error {
	l, err := openLines(ctx, f.File)
	if err != nil {
		return err
	}
	defer l.Close()
	layout, warning, err := f.layout(ctx, l)
	if err != nil {
		return err
	}
	next := l.notBlank
	list := bytes.HasPrefix(bytes.TrimSpace(l.text), []byte("["))
	switch plain := layout.field == "" && slices.Contains([]string{"", "records", "row"}, layout.orient); {
	case !plain || list && layout.orient != "row" && !isJSONL(l.text):
		var stop func()
		next, stop = layout.records(&jsonStream{lines: l, ctx: ctx})
		defer stop()
	case list:
		l.text = l.text[bytes.IndexByte(l.text, '[')+1:]
		next = (&items{lines: l}).next
	case isLongObject(l.text) || layout.orient == "row" && !layout.lines:
		next = l.object
	}
	if err = f.rows(ctx, l.passages(next), write); warning == "" {
		return err
	} else if err != nil {
		return fmt.Errorf("%w (%s)", err, warning)
	}
	Warn(ctx, f.Name+": "+warning)
	return nil
}

func (f *jsonFile) rows(ctx context.Context, passages func(context.Context) (*passage, error), write func([]Column) error) error {
	if f.together.Load() {
		o := newObjects(NewRows(f.Name, write)).in(ctx)
		for {
			p, err := passages(ctx)
			if err == io.EOF {
				return o.rows.Flush()
			} else if err != nil {
				return err
			}
			if err := o.read(ctx, p); err != nil {
				return err
			}
		}
	}
	all := names{columns: map[string]Column{}, objects: map[string]bool{}}
	idle := make(chan *objects, cap(workers)) // a passage of wide rows is too short to learn their names
	err := inParallel(ctx, f.Name, passages, func(ctx context.Context, p *passage, rows *Rows) error {
		var o *objects
		select {
		case o = <-idle:
			o.root.forget()
		default:
			o = newObjects(rows).in(ctx)
		}
		o.rows, o.apart = rows, true
		err := o.read(ctx, p)
		if err == nil && len(rows.columns) > manyColumns {
			idle <- o // there are no more of them than workers
		}
		return err
	}, func(columns []Column) error {
		if !all.add(columns) {
			return errMisfit
		}
		return write(columns)
	})
	if errors.Is(err, errMisfit) || errors.Is(err, errNoValue) {
		f.together.Store(true)
		return ErrAgain
	}
	return err
}

var errMisfit = errors.New("some rows don't fit together")

// read sets a row for each record.
func (o *objects) read(ctx context.Context, p *passage) error {
	for i := range p.ends {
		text := bytes.TrimRight(p.record(i), "\r\n") // so that errors at its end name its line
		o.line = p.lines[i]
		err := o.set(text)
		if err == nil {
			if o.plan != nil && o.plan.First != "" && len(o.rows.columns) == 0 && (i == len(p.ends)-1 || o.rows.rows >= block/16) {
				o.rows.column(o.plan.First) // before the rows are written
			}
			if o.apart && o.rows.rows*len(o.rows.columns) > 8*block {
				return errMisfit // the nulls of the whole passage would take too much memory
			}
			err = o.rows.End()
		} else if o.apart && o.plan == nil && err != errPlan && newObjects(NewRows("", nil)).in(ctx).set(text) == nil {
			return errMisfit // with a row before it, which may be the bad one
		} else {
			err = o.rows.Skip(ctx, o.rows.ErrAt(p.lines[i]+bytes.Count(text[:o.at], newline), err))
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// names has the columns and objects of a file.
type names struct {
	columns map[string]Column
	objects map[string]bool
	last    []Column // the types of the last call of add, which rarely change
}

// add adds columns. It returns false if they don't fit to those before.
func (n *names) add(columns []Column) bool {
	n.last = append(n.last, make([]Column, max(0, len(columns)-len(n.last)))...)
	for i := range columns {
		c, last := &columns[i], &n.last[i]
		if c.Kind == last.Kind && c.Field.Equal(last.Field) {
			continue
		}
		*last = c.Empty()
		old, known := n.columns[c.Name]
		to, err := Merge(old, *c)
		if n.columns[c.Name] = to; known && err == nil {
			continue
		}
		if known || n.objects[c.Name] || len(n.columns) > maxNames {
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

// items are the objects in a list.
type items struct {
	*lines
	begun, ended bool
}

// next returns the text of the next object, or io.EOF after the last one.
func (l *items) next(ctx context.Context) ([]byte, error) {
	if l.ended {
		if _, err := l.notBlank(ctx); err != nil {
			return nil, err
		}
		return nil, l.file.wrong(fmt.Errorf("line %d: there is more after the list", l.line))
	}
	text, err := l.record(ctx, func(text []byte) int { return endOf(text, false) })
	if err != nil && err != io.EOF {
		return nil, err
	}
	item, ended := bytes.CutSuffix(text, []byte("]"))
	if !ended && !bytes.HasSuffix(text, []byte(",")) {
		return nil, l.file.wrong(short(io.EOF))
	}
	l.ended = ended
	if !l.begun && ended && len(bytes.TrimSpace(item)) == 0 {
		return l.next(ctx)
	}
	if ended && len(bytes.TrimSpace(item)) == 0 && ctx.Value(skipKey{}) == nil {
		return nil, l.file.wrong(fmt.Errorf("line %d: the list ends with a comma: remove it", l.line))
	}
	l.begun = true
	return bytes.TrimSuffix(item, []byte(",")), nil
}

// object returns the text of the next object, which may have several lines.
func (l *lines) object(ctx context.Context) ([]byte, error) {
	text, err := l.record(ctx, func(text []byte) int { return endOf(text, true) })
	if err == nil && len(bytes.TrimSpace(text)) == 0 {
		return nil, io.EOF
	}
	return text, err
}

// endOf returns the length of the first object, or -1. If that isn't alone, but an item of a list,
// the comma or bracket behind it is included.
func endOf(text []byte, alone bool) int {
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
			if alone && depth == 0 {
				return i + 1
			}
		}
	}
	return -1
}
