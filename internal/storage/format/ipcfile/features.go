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

	"github.com/shardfeed/shardfeed/internal/encoding/stablejson"
	"github.com/shardfeed/shardfeed/internal/storage/columns/classfile"
)

// features holds the JSON column descriptions that the Hugging Face datasets library stores in Arrow schema metadata.
type features struct {
	text    []byte // the raw JSON; may point into the memory-mapped file
	parsed  *parsedFeatures
	columns map[string]Column  // columns by name; built on the first call to Hints
	classes map[string]feature // the features of the class file, by digest; see File.LoadClasses
}

// parsedFeatures caches parsed Hugging Face feature metadata, so that each JSON object is parsed only once regardless
// of the number of columns.
type parsedFeatures struct {
	root    json.RawMessage
	objects map[*byte]map[string]json.RawMessage // parsed objects, keyed by the address of their JSON text
}

// members returns the members of the JSON object in text, or nil if text is not an object. The result is cached.
func (p *parsedFeatures) members(text json.RawMessage) map[string]json.RawMessage {
	members, known := p.objects[&text[0]]
	if !known && json.Unmarshal(text, &members) == nil {
		p.objects[&text[0]] = members
	}
	return members
}

// feature is the description of one column in Hugging Face datasets metadata.
type feature struct {
	Type  string   `json:"_type"`
	Names []string `json:"names,omitempty"` // class names of a ClassLabel column
	Shape []int    `json:"shape,omitempty"` // tensor shape; a null dimension is decoded as 0
	// Decode is false if images should be delivered as encoded bytes.
	Decode *bool `json:"decode,omitempty"`
	// ClassDigest identifies the line of the class file that this feature stands for.
	ClassDigest string `json:"shardfeed_classes,omitempty"`

	text json.RawMessage // the complete JSON object
}

// kind returns the column kind (Image or Bytes) for a media feature, or "" for any other feature type.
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

// huggingFaceMetadata returns the schema metadata that lets Hugging Face datasets recognize the image and class label
// columns in opts, and the class file that it refers to, if any.
func huggingFaceMetadata(opts Options) (_ arrow.Metadata, classFile []byte, err error) {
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
	pairs, classFile, err := EncodeFeatures(features)
	if classFile != nil && opts.Volatile { // the cache stores the names once for all its files
		opts.Classes = nil
		return huggingFaceMetadata(opts)
	}
	return arrow.MetadataFrom(pairs), classFile, err
}

// EncodeFeatures encodes Hugging Face features, keyed by column name, as Arrow schema metadata. If the class names are
// too large for that, it returns them as a class file, which must be stored next to the shards.
func EncodeFeatures[Feature any](features map[string]Feature) (pairs map[string]string, classFile []byte, err error) {
	if len(features) == 0 {
		return nil, nil, nil
	}
	text, err := stablejson.Marshal(map[string]any{"info": map[string]any{"features": features}})
	if len(text) > maxFeatureBytes {
		text, classFile, err = extractClasses(text)
	}
	if len(text) > maxFeatureBytes {
		return nil, nil, fmt.Errorf("shards: the column metadata has %d bytes, which exceeds the limit of %d", len(text), maxFeatureBytes)
	} else if len(classFile) > classfile.MaxSize {
		return nil, nil, fmt.Errorf("shards: the class names have %d bytes, which exceeds the limit of %d; "+
			"use the type hash:N for the columns with the most names", len(classFile), classfile.MaxSize)
	}
	return map[string]string{"huggingface": string(text)}, classFile, err
}

// Extension and ExtensionData are the field metadata keys for the name and the parameters of an Arrow extension type.
// JSONType is the name of the JSON extension type.
const (
	Extension     = "ARROW:extension:name"
	ExtensionData = "ARROW:extension:metadata"
	JSONType      = "arrow.json"
)

// maxFeatureBytes is the size limit for the Hugging Face metadata in a schema.
const maxFeatureBytes = 4 << 20

// find returns the Hugging Face feature for the named column, or the zero feature if the metadata does not describe
// that column.
func (f *features) find(column string) (found feature, err error) {
	if f.parsed == nil && len(f.text) > 0 {
		if len(f.text) > maxFeatureBytes {
			return found, fmt.Errorf("the Hugging Face metadata has %d bytes, which exceeds the limit of %d",
				len(f.text), maxFeatureBytes)
		}
		var all struct {
			Info struct{ Features json.RawMessage }
		}
		if err := json.Unmarshal(f.text, &all); err != nil {
			return found, fmt.Errorf("invalid Hugging Face metadata: %w", err)
		}
		f.parsed = &parsedFeatures{all.Info.Features, map[*byte]map[string]json.RawMessage{}}
	} else if f.parsed == nil {
		return found, nil
	}
	at := f.parsed.root
	for len(at) > 0 {
		if list := []json.RawMessage(nil); at[0] == '[' { // the datasets library's short notation for a list
			if json.Unmarshal(at, &list) != nil || len(list) != 1 {
				return found, nil
			}
			at = list[0]
			continue
		}
		members := f.parsed.members(at)
		if kind := members["_type"]; len(kind) > 0 && kind[0] == '"' {
			if itemType := members["feature"]; itemType != nil { // descend to the list's item type
				at = itemType
				continue
			}
			found.text = at
			err := json.Unmarshal(at, &found)
			if err != nil {
				err = fmt.Errorf("invalid Hugging Face metadata for column %q: %w", column, err)
			}
			if classLabel, ok := f.classes[found.ClassDigest]; ok {
				return classLabel, err
			}
			return found, err
		}
		// Column names can contain dots, so use the longest prefix that matches.
		name := column
		for name != "" && members[name] == nil {
			name = name[:max(0, strings.LastIndexByte(name, '.'))]
		}
		at, column = members[name], strings.TrimPrefix(column[len(name):], ".")
	}
	return found, nil
}

// arrayShape returns the shape of a Hugging Face tensor field (Array2D, Array3D and so on), with 0 for a variable
// dimension. It returns nil for any other field.
func arrayShape(field table) []int {
	name := metadataValue(field, slotFieldMetadata, Extension)
	if !bytes.HasPrefix(name, []byte("datasets.features.features.Array")) {
		return nil
	}
	text := metadataValue(field, slotFieldMetadata, ExtensionData) // [[28, 28], "uint8"]
	var parts []json.RawMessage
	if len(text) > 1000 || json.Unmarshal(text, &parts) != nil {
		return nil
	}
	var sizes []int // a null dimension is decoded as 0
	if len(parts) == 0 || json.Unmarshal(parts[0], &sizes) != nil {
		return nil
	}
	for i := range sizes {
		sizes[i] = max(sizes[i], 0)
	}
	return sizes
}

// metadataValue looks up key in the custom metadata of t, which is an Arrow field or schema. slot is the FlatBuffers
// slot that holds the metadata. It returns nil if the key is not found.
func metadataValue(t table, slot flatbuffers.VOffsetT, key string) []byte {
	n, pair := t.tables(slot)
	for i := range min(n, 100) { // a malicious file could have millions of entries per column
		if p := pair(i); string(p.bytes(4)) == key {
			return p.bytes(6)
		}
	}
	return nil
}

// Feature summarizes the Hugging Face datasets metadata for a column or struct field.
type Feature struct {
	Known       bool
	Image, JSON bool
	Fixed       bool            // whether the values are tensors with a fixed first dimension
	Encoded     bool            // whether decoding is left to the user's program
	Text        json.RawMessage // the JSON as stored in the file
}

// Feature returns the Hugging Face feature for the named column. It may read the mapped file, so call it inside
// Guard.
func (f *File) Feature(column string) (Feature, error) {
	c, err := f.features.find(column)
	return Feature{
		Known: c.Type != "", Image: c.kind() == Image, JSON: c.Type == "Json",
		Fixed: len(c.Shape) > 0 && c.Shape[0] > 0, Encoded: c.Decode != nil && !*c.Decode, Text: c.text,
	}, err
}

// Classes returns the class names of the named column, if the file's Hugging Face metadata lists any.
func (f *File) Classes(column string) (names []string, err error) {
	err = Guard(func() error {
		feature, err := f.features.find(column)
		names = feature.Names
		return err
	})
	if err != nil {
		return nil, f.WrapError(err)
	}
	return names, nil
}

// Views holds the number of string view and binary view arrays per record batch and per dictionary batch.
type Views struct{ Records, Dictionaries int }

// InspectMessage parses the metadata of an Arrow stream message. It returns the row count (0 unless the message is a
// record batch), the size of the body that follows, and whether the message is a dictionary batch.
//
// The Arrow library trusts the buffer counts that a message declares for view arrays, so InspectMessage returns an
// error if one exceeds the total number of buffers. If the message declares these counts, it also lowers views to the
// number of arrays that they cover.
func InspectMessage(message []byte, views *Views) (rows, size int64, dictionary bool, err error) {
	err = Guard(func() error {
		meta, err := messageMetadata(message)
		if err != nil {
			return err
		}
		m := rootTable(meta)
		size = m.int64(10)
		batch, viewCount := m.table(8), &views.Records
		switch m.byte(6) {
		case headerRecordBatch:
			rows = batch.int64(4)
		case headerDictionary:
			batch, viewCount, dictionary = batch.table(6), &views.Dictionaries, true
		default:
			return nil
		}
		buffers, counts := batch.vector(8, 16), batch.vector(12, 8)
		if batch.has(12) {
			*viewCount = min(*viewCount, len(counts)/8)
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

// FirstMessage returns the offset of the first message after the schema, according to the footer of an Arrow file. It
// returns end if the footer lists no messages.
func FirstMessage(footer []byte, end int64) (first int64, err error) {
	first = end
	err = Guard(func() error {
		for _, blocks := range [][]byte{rootTable(footer).vector(8, 24), rootTable(footer).vector(10, 24)} { // dictionaries and record batches
			for ; len(blocks) > 0; blocks = blocks[24:] {
				first = min(first, int64(binary.LittleEndian.Uint64(blocks)))
			}
		}
		return nil
	})
	return first, err
}

// Hints holds information about a column that its Arrow type does not convey.
type Hints struct {
	Kind     Kind          // Image or Bytes for a media column, otherwise ""
	Classes  []string      // class names
	Sizes    []int         // list lengths, outermost first; 0 for a variable length
	Duration time.Duration // the time unit, if the column contains durations
}

// ReadSchema validates and parses the schema at the start of stream, for callers whose Arrow reader does not validate
// schemas. The returned File has no data. datasets is the Hugging Face metadata to use if stream is empty or contains
// none.
func ReadSchema(stream, datasets []byte) (*File, error) {
	f := &File{features: features{text: datasets}}
	return f, Guard(func() error {
		if len(stream) == 0 {
			return nil
		}
		meta, err := messageMetadata(stream)
		if err != nil {
			return err
		}
		m := rootTable(meta)
		if kind := m.byte(6); kind != headerSchema {
			return fmt.Errorf("malformed Arrow stream: expected a schema, but got message type %d", kind)
		}
		budget := 4 * len(meta)
		if err := checkFields(m.table(8), 6, slotSchemaMetadata, 64, &budget); err != nil {
			return err
		}
		return f.readSchema(m.table(8))
	})
}

// checkFields recursively validates the child fields of t, an Arrow schema or field. It subtracts their size,
// including metadata, from *budget, and returns an error if the budget runs out or the nesting reaches depth. The
// budget is needed because FlatBuffers tables can share bytes, which the Arrow library copies once per table.
func checkFields(t table, fieldsSlot, metadataSlot flatbuffers.VOffsetT, depth int, budget *int) error {
	errCorrupt := errors.New("the Arrow schema is corrupt or nested too deeply to read")
	n, field := t.tables(fieldsSlot)
	pairs, pair := t.tables(metadataSlot)
	*budget -= 16 * (n + pairs)
	if *budget < 0 || depth == 0 {
		return errCorrupt
	}
	for i := range pairs {
		*budget -= len(pair(i).bytes(4)) + len(pair(i).bytes(6))
		if *budget < 0 {
			return errCorrupt
		}
	}
	for i := range n {
		*budget -= len(field(i).bytes(4))
		if err := checkFields(field(i), slotChildren, slotFieldMetadata, depth-1, budget); err != nil {
			return err
		}
	}
	return nil
}

// Hints returns the hints that the schema and the Hugging Face metadata provide for the named column, which may be of
// any type.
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
			if levels[len(levels)-1].kind == typeDuration {
				h.Duration = c.Unit
			}
			h.Sizes = nil
			for _, l := range levels[:len(levels)-1] {
				if l.kind != typeStruct {
					h.Sizes = append(h.Sizes, l.size)
				}
			}
		}
		return err
	})
	return h, err
}
