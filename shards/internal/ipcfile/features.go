package ipcfile

import (
	"bytes"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/apache/arrow/go/v15/arrow"
	flatbuffers "github.com/google/flatbuffers/go"
)

// features is what Python's datasets writes about its columns into a schema, as
// JSON.
type features struct {
	text    []byte // in the mapping
	all     *parsedFeatures
	columns map[string]Column // by name, once Hints has needed them
}

// parsedFeatures parses each object of the features only once, however many columns there are.
type parsedFeatures struct {
	root    json.RawMessage
	objects map[*byte]map[string]json.RawMessage // by the address of their text
}

// members returns the members of an object, or nil for another value.
func (p *parsedFeatures) members(text json.RawMessage) map[string]json.RawMessage {
	members, known := p.objects[&text[0]]
	if !known && json.Unmarshal(text, &members) == nil {
		p.objects[&text[0]] = members
	}
	return members
}

// feature describes a column.
type feature struct {
	Type  string   `json:"_type"`
	Names []string `json:"names,omitempty"` // of classes
	Shape []int    `json:"shape,omitempty"` // of tensors; null becomes 0
	// Decode is false if the program wants the files of images as they are.
	Decode *bool `json:"decode,omitempty"`

	text json.RawMessage // all its members
}

// kind returns what the files in a column are, or "" if the feature is something else.
func (f feature) kind() Kind {
	switch f.Type {
	case "Image":
		if f.Decode == nil || *f.Decode {
			return Image
		}
		return Bytes
	case "Audio", "Video", "Pdf":
		return Bytes
	}
	return ""
}

// describe returns the metadata of a schema in which datasets finds images and classes.
func describe(opts Options) (arrow.Metadata, error) {
	features := map[string]feature{}
	for name, kind := range opts.Kinds {
		if kind == Image {
			features[name] = feature{Type: "Image"}
		}
	}
	for name, classes := range opts.Classes {
		if len(classes) > 0 {
			features[name] = feature{Type: "ClassLabel", Names: classes}
		}
	}
	pairs, err := Describe(features)
	return arrow.MetadataFrom(pairs), err
}

// Describe returns the metadata of a schema with some features of datasets, by column.
func Describe[Feature any](features map[string]Feature) (map[string]string, error) {
	if len(features) == 0 {
		return nil, nil
	}
	text, err := json.Marshal(map[string]any{"info": map[string]any{"features": features}})
	if len(text) > maxFeatures {
		return nil, fmt.Errorf("shards: class name metadata has %d bytes, which exceeds the limit of %d", len(text), maxFeatures)
	}
	return map[string]string{"huggingface": string(text)}, err
}

// Extension is the key in a field's metadata for the name of a type that extends Arrow's, and
// ExtensionData for its parameters. JSONType is the name for text that is JSON.
const (
	Extension     = "ARROW:extension:name"
	ExtensionData = "ARROW:extension:metadata"
	JSONType      = "arrow.json"
)

// maxFeatures limits the JSON text. It suits 100,000 classes.
const maxFeatures = 4 << 20

// find returns the description of a column, or none if there is none.
func (f *features) find(column string) (found feature, err error) {
	if f.all == nil && len(f.text) > 0 {
		if len(f.text) > maxFeatures {
			return found, fmt.Errorf("the Hugging Face metadata has %d bytes, which exceeds the limit of %d",
				len(f.text), maxFeatures)
		}
		var all struct {
			Info struct{ Features json.RawMessage }
		}
		if err := json.Unmarshal(f.text, &all); err != nil {
			return found, fmt.Errorf("invalid Hugging Face metadata: %w", err)
		}
		f.all = &parsedFeatures{all.Info.Features, map[*byte]map[string]json.RawMessage{}}
	} else if f.all == nil {
		return found, nil
	}
	at := f.all.root
	for len(at) > 0 {
		if list := []json.RawMessage(nil); at[0] == '[' { // an old form of lists
			if json.Unmarshal(at, &list) != nil || len(list) != 1 {
				return found, nil
			}
			at = list[0]
			continue
		}
		members := f.all.members(at)
		if kind := members["_type"]; len(kind) > 0 && kind[0] == '"' {
			if of := members["feature"]; of != nil { // of lists
				at = of
				continue
			}
			found.text = at
			err := json.Unmarshal(at, &found)
			if err != nil {
				err = fmt.Errorf("invalid Hugging Face metadata for column %q: %w", column, err)
			}
			return found, err
		}
		// The names of columns can contain dots: the longest one counts.
		name := column
		for name != "" && members[name] == nil {
			name = name[:max(0, strings.LastIndexByte(name, '.'))]
		}
		at, column = members[name], strings.TrimPrefix(column[len(name):], ".")
	}
	return found, nil
}

// arrayShape returns the shape of a tensor that datasets has stored as nested lists,
// with 0 for a size that varies. It returns nil for other fields.
func arrayShape(field table) []int {
	name := valueOf(field, metaOf, Extension)
	if !bytes.HasPrefix(name, []byte("datasets.features.features.Array")) {
		return nil
	}
	text := valueOf(field, metaOf, ExtensionData) // [[28, 28], "uint8"]
	var parts []json.RawMessage
	var sizes []int // null becomes 0
	if len(text) > 1000 || json.Unmarshal(text, &parts) != nil || len(parts) == 0 || json.Unmarshal(parts[0], &sizes) != nil {
		return nil
	}
	for i := range sizes {
		sizes[i] = max(sizes[i], 0)
	}
	return sizes
}

// valueOf returns the value of a key in the custom metadata of a field or schema.
func valueOf(t table, slot flatbuffers.VOffsetT, key string) []byte {
	n, pair := t.tables(slot)
	for i := range min(n, 100) { // a malicious file may have millions, for each column
		if p := pair(i); string(p.bytes(4)) == key {
			return p.bytes(6)
		}
	}
	return nil
}

// Feature is what datasets says about the values in a column or field.
type Feature struct {
	Known       bool
	Image, JSON bool
	Fixed       bool            // whether they are tensors whose first dimension doesn't vary
	Encoded     bool            // whether the program decodes them itself
	Text        json.RawMessage // as the file has it
}

// Feature returns the feature of a column. It may read the file: see Guard.
func (f *File) Feature(column string) (Feature, error) {
	c, err := f.features.find(column)
	return Feature{
		Known: c.Type != "", Image: c.kind() == Image, JSON: c.Type == "Json",
		Fixed: len(c.Shape) > 0 && c.Shape[0] > 0, Encoded: c.Decode != nil && !*c.Decode, Text: c.text,
	}, err
}

// Classes returns the names of the classes in a column, if datasets has written them.
func (f *File) Classes(column string) (names []string, err error) {
	err = Guard(func() error {
		feature, err := f.features.find(column)
		names = feature.Names
		return err
	})
	if err != nil {
		return nil, f.Err(err)
	}
	return names, nil
}

// Views counts the arrays of views in a record batch, and in a dictionary.
type Views struct{ Records, Dictionaries int }

// Message returns the number of rows in a message of a stream, and the size of its data,
// which follows. The number is 0 for a message without rows. Arrow's reader trusts what a
// message says about the buffers of views. So Message fails if one has more buffers than
// there are, and lowers views to the number that the message describes, if any.
func Message(message []byte, views *Views) (rows, size int64, dictionary bool, err error) {
	err = Guard(func() error {
		meta, err := metadata(message)
		if err != nil {
			return err
		}
		m := rootOf(meta)
		size = m.int64(10)
		batch, least := m.table(8), &views.Records
		switch m.byte(6) {
		case headerRecordBatch:
			rows = batch.int64(4)
		case headerDictionary:
			batch, least, dictionary = batch.table(6), &views.Dictionaries, true
		default:
			return nil
		}
		buffers, counts := batch.vector(8, 16), batch.vector(12, 8)
		if batch.has(12) {
			*least = min(*least, len(counts)/8)
		}
		for ; len(counts) > 0; counts = counts[8:] {
			if n := binary.LittleEndian.Uint64(counts); n > uint64(len(buffers)/16) {
				return fmt.Errorf("the Arrow data is corrupt: a string or binary column declares an invalid buffer count %d", n)
			}
		}
		return nil
	})
	return rows, size, dictionary, err
}

// FirstMessage returns the offset of the first message after the schema, which the footer
// of a file tells, or end if there is none.
func FirstMessage(footer []byte, end int64) (first int64, err error) {
	first = end
	err = Guard(func() error {
		for _, blocks := range [][]byte{rootOf(footer).vector(8, 24), rootOf(footer).vector(10, 24)} { // dictionaries and record batches
			for ; len(blocks) > 0; blocks = blocks[24:] {
				first = min(first, int64(binary.LittleEndian.Uint64(blocks)))
			}
		}
		return nil
	})
	return first, err
}

// Hints say about a column what its type doesn't.
type Hints struct {
	Kind     Kind          // of the files in it, or ""
	Classes  []string      // their names
	Sizes    []int         // the lengths of its lists, from the outermost; 0 if a length varies
	Duration time.Duration // the unit, if it has durations
}

// ReadSchema reads the schema at the start of a stream, for a reader that doesn't check
// schemas. The File has no data. If there is no schema, datasets is the description by
// Python's datasets.
func ReadSchema(stream, datasets []byte) (*File, error) {
	f := &File{features: features{text: datasets}}
	return f, Guard(func() error {
		if len(stream) == 0 {
			return nil
		}
		meta, err := metadata(stream)
		if err != nil {
			return err
		}
		m := rootOf(meta)
		if kind := m.byte(6); kind != headerSchema {
			return fmt.Errorf("malformed Arrow stream: expected a schema, but got message type %d", kind)
		}
		left := 4 * len(meta)
		if err := checkFields(m.table(8), 6, schemaMeta, 64, &left); err != nil {
			return err
		}
		return f.readSchema(m.table(8))
	})
}

// checkFields fails if the fields of a schema or field are nested too deep, or if they and
// their metadata have more bytes than left. Tables can share the same bytes, and Arrow's
// reader copies them for each.
func checkFields(t table, fields, values flatbuffers.VOffsetT, depth int, left *int) error {
	wrong := errors.New("the Arrow schema is corrupt or nested too deeply to read")
	n, field := t.tables(fields)
	pairs, pair := t.tables(values)
	if *left -= 16 * (n + pairs); *left < 0 || depth == 0 {
		return wrong
	}
	for i := range pairs {
		if *left -= len(pair(i).bytes(4)) + len(pair(i).bytes(6)); *left < 0 {
			return wrong
		}
	}
	for i := range n {
		*left -= len(field(i).bytes(4))
		if err := checkFields(field(i), children, metaOf, depth-1, left); err != nil {
			return err
		}
	}
	return nil
}

// Hints returns what the schema and datasets say about a column, which may have any
// type.
func (f *File) Hints(column string) (h Hints, err error) {
	err = Guard(func() error {
		feature, err := f.features.find(column)
		h = Hints{Kind: feature.kind(), Classes: feature.Names, Sizes: feature.Shape}
		if f.features.columns == nil {
			f.features.columns = map[string]Column{}
			for _, c := range f.fields {
				if len(c.column.levels) > 0 {
					f.features.columns[c.name] = c.column
				}
			}
		}
		if c, ok := f.features.columns[column]; ok {
			levels := c.levels
			if levels[len(levels)-1].kind == duration {
				h.Duration = c.Unit
			}
			h.Sizes = nil
			for _, l := range levels[:len(levels)-1] {
				if l.kind != structOf {
					h.Sizes = append(h.Sizes, l.size)
				}
			}
		}
		return err
	})
	return h, err
}
