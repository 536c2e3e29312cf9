package value

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"strconv"
	"strings"
)

// Parse parses JSON text and appends its value. Unlike encoding/json, it preserves the order of object members, and
// accepts NaN and Infinity, which Python writes.
func (b *Buffer) Parse(text []byte) error {
	p := parser{out: b, text: text}
	return p.parseDocument()
}

// ParseCapacity returns the capacity to allocate before [Buffer.Parse] appends the value of text. For a large text, it
// counts the values, which can take seven times its length. Growing the buffer in steps would leave several copies behind.
func ParseCapacity(text []byte) (size int) {
	if len(text) < 1<<20 {
		return 2 * len(text)
	}
	const numberSize = headerSize + 1 + 8
	isInString, isInLiteral := false, false
	for i := 0; i < len(text); i++ {
		c, wasInLiteral := text[i], isInLiteral
		isInLiteral = false
		switch {
		case isInString:
			size, isInString = size+1, c != '"'
			if c == '\\' {
				i++
			}
		case c == '"' || c == '[' || c == '{':
			size, isInString = size+headerSize, c == '"'
		case c > ' ' && c != ',' && c != ':' && c != ']' && c != '}':
			if isInLiteral = true; !wasInLiteral {
				size += numberSize
			}
		}
	}
	return size
}

// parseDocument parses the entire input, which must contain exactly one JSON value.
func (p *parser) parseDocument() error {
	size := len(p.text)
	if !p.parseValue(0) || len(bytes.TrimSpace(p.text)) > 0 {
		return fmt.Errorf("invalid JSON at byte %d", size-len(p.text))
	}
	return nil
}

// parser converts JSON text to encoded values. Its methods that return a bool report whether they succeeded.
type parser struct {
	out  *Buffer
	text []byte // the unparsed input

	isTagged bool                // whether the input is tagged JSON: see ParseTagged
	fields   Fields              // resolves references to other columns; may be nil
	leaves   map[string][][]byte // caches the Leaves of each referenced column
}

func (p *parser) consume(c byte) bool {
	for len(p.text) > 0 && p.text[0] <= ' ' {
		p.text = p.text[1:]
	}
	if len(p.text) == 0 || p.text[0] != c {
		return false
	}
	p.text = p.text[1:]
	return true
}

func (p *parser) parseValue(depth int) bool {
	switch {
	case depth > MaxDepth:
		return false
	case p.consume('"'):
		return p.parseString()
	case p.consume('['):
		return p.parseItems(List, ']', depth)
	case p.consume('{'):
		if rest, ok := bytes.CutPrefix(p.text, []byte(`"`+tagPrefix)); ok && p.isTagged {
			p.text = rest
			return p.parseTaggedValue(depth)
		}
		return p.parseItems(Struct, '}', depth)
	}
	return p.parseLiteral()
}

func (p *parser) parseItems(tag Tag, end byte, depth int) bool {
	defer p.out.End(p.out.Begin(tag))
	for first := true; !p.consume(end); first = false {
		if !first && !p.consume(',') {
			return false
		}
		if tag == Struct && !p.parseKey() {
			return false
		}
		if !p.parseValue(depth + 1) {
			return false
		}
	}
	return true
}

// parseKey parses an object key and the colon after it, and reports whether it succeeded.
func (p *parser) parseKey() bool { return p.consume('"') && p.parseString() && p.consume(':') }

// parseString parses a JSON string whose opening quote has been consumed, and reports whether it succeeded.
func (p *parser) parseString() bool {
	n, escaped := 0, false
	for ; n < len(p.text) && p.text[n] != '"'; n++ {
		if p.text[n] == '\\' {
			n, escaped = n+1, true
		}
	}
	if n >= len(p.text) {
		return false
	}
	if escaped {
		var s string
		if json.Unmarshal(append([]byte{'"'}, p.text[:n+1]...), &s) != nil {
			return false
		}
		p.out.Text(s)
	} else {
		p.out.Add(Text, p.text[:n])
	}
	p.text = p.text[n+1:]
	return true
}

// parseLiteral parses null, a boolean or a number, and reports whether it succeeded.
func (p *parser) parseLiteral() bool {
	n := bytes.IndexAny(p.text, ",]} \t\r\n")
	if n < 0 {
		n = len(p.text)
	}
	if word := string(p.text[:n]); word == "null" {
		p.out.Add(Null, nil)
	} else if word == "true" || word == "false" {
		p.out.Bool(word == "true")
	} else if i, err := strconv.ParseInt(word, 10, 64); err == nil {
		p.out.Int(i)
	} else if errors.Is(err, strconv.ErrRange) && strings.Trim(word[1:], "0123456789") == "" {
		begin := p.out.Begin(Integer)
		p.out.Text(word)
		p.out.End(begin)
	} else if f, err := strconv.ParseFloat(word, 64); err == nil || errors.Is(err, strconv.ErrRange) {
		p.out.Float(f)
	} else {
		return false
	}
	p.text = p.text[n:]
	return true
}
