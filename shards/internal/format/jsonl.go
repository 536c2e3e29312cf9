package format

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"sync/atomic"

	"github.com/shardfeed/shardfeed/shards/internal/source"
)

// jsonl are files with a JSON object on each line, or with one list of objects.
//
// Lists of numbers are columns, and other lists are JSON. A member that is null in all
// rows has no column, since it could be anything.
var jsonl = Format{
	Name:     "jsonl",
	Suffixes: []string{".jsonl", ".ndjson"},
	Is:       isJSONL,
	Open:     eachFile(openJSONL),
}

// jsons are files that end in .json. Some, such as tokenizer.json, are not data. An object may have
// several lines there.
var jsons = Format{
	Name:     "jsonl",
	Suffixes: []string{".json"},
	Is:       func(head []byte) bool { return isJSONL(head) || isLongObject(head) },
	Aside:    func(_ []source.File, _ bool, head []byte) bool { return isObject(head) || isLongObject(head) },
	Open:     eachFile(openJSONL),
}

// jsonTexts are such files with any name.
var jsonTexts = Format{Name: "jsonl", Suffixes: []string{".txt"}, Is: isJSONL, Aside: always, Open: eachFile(openJSONL)}

// always is for Format.Aside.
func always([]source.File, bool, []byte) bool { return true }

func openJSONL(_ context.Context, in *File, _ Options) ([]Part, error) {
	f := &jsonFile{File: in}
	return []Part{{Name: in.Name, Rows: -1, Read: f.read}}, nil
}

// isJSONL reports whether a file has objects on its first line, or a list of them.
func isJSONL(head []byte) bool {
	text := bytes.TrimSpace(bytes.TrimPrefix(head, byteOrderMark))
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
	first, rest, _ := bytes.Cut(bytes.TrimSpace(head), newline)
	return !bytes.HasPrefix(first, []byte("[")) && len(bytes.TrimSpace(rest)) == 0
}

// jsonFile reads objects on all cores.
type jsonFile struct {
	*File
	// together is set if passages of the file don't fit together. Then it is read from
	// first to last, which finds the row at fault.
	together atomic.Bool
}

func (f *jsonFile) read(ctx context.Context, write func([]Column) error) error {
	l, err := openLines(ctx, f.File)
	if err != nil {
		return err
	}
	defer l.Close()
	next := l.notBlank
	if bytes.HasPrefix(bytes.TrimSpace(l.text), []byte("[")) {
		l.text = l.text[bytes.IndexByte(l.text, '[')+1:]
		next = (&items{lines: l}).next
	} else if isLongObject(l.text) {
		next = l.object
	}
	passages := l.passages(next)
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
	err = inParallel(ctx, f.Name, passages, func(ctx context.Context, p *passage, rows *Rows) error {
		o := newObjects(rows).in(ctx)
		o.apart = true
		return o.read(ctx, p)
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
		err := o.set(text)
		if err == nil {
			err = o.rows.End()
		} else if o.apart && newObjects(NewRows("", nil)).in(ctx).set(text) == nil {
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
}

// add adds columns. It returns false if they don't fit to those before.
func (n *names) add(columns []Column) bool {
	for _, c := range columns {
		old, known := n.columns[c.Name]
		to, err := Merge(old, c)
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
