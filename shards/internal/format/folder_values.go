package format

import (
	"bytes"
	"encoding/json"
	"maps"
	"slices"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/value"
	"github.com/shardfeed/shardfeed/shards/internal/ipcfile"
)

// encodedValue is a row of a column of the kind Value.
type encodedValue = value.Buffer

// replace returns a value with the content of a file in place of each path. In lists, which are
// JSON, the content is in base64.
func (l link) replace(value any, content func(path string) []byte) any {
	switch v := value.(type) {
	case Text:
		if len(v) == 0 {
			return nil
		}
		return l.value(content(string(v)))
	case encodedValue:
		var to encodedValue
		l.replaceEncoded(&to, v, l.paths, content)
		return to
	case JSON:
		if !l.paths && !bytes.Contains(v, []byte("file_name")) {
			break
		}
		var parsed any
		decoder := json.NewDecoder(bytes.NewReader(v))
		if decoder.UseNumber(); decoder.Decode(&parsed) == nil {
			text, _ := appendJSON(nil, l.replaceIn(parsed, l.paths, content)) // parsed JSON and bytes can be encoded
			return JSON(text)
		}
	}
	return value
}

// replaceIn is replace for parsed JSON. isPath says whether its strings are paths.
func (l link) replaceIn(value any, isPath bool, content func(path string) []byte) any {
	switch v := value.(type) {
	case string:
		if isPath {
			return content(v)
		}
	case []any:
		for i, item := range v {
			v[i] = l.replaceIn(item, isPath, content)
		}
	case map[string]any:
		fields := map[string]any{}
		for _, key := range slices.Sorted(maps.Keys(v)) {
			name := l.fileColumn(key)
			if _, taken := v[name]; taken {
				name = key
			}
			fields[name] = l.replaceIn(v[key], pathColumn.MatchString(key), content)
		}
		return fields
	}
	return value
}

// replaceEncoded is replaceIn for the first of some encoded values. It returns the others.
func (l link) replaceEncoded(to *value.Buffer, values []byte, isPath bool, content func(path string) []byte) []byte {
	tag, body, rest, _ := value.Next(values) // this process has encoded them
	var parsed value.Buffer
	switch {
	case tag == value.JSON && parsed.Parse(body) == nil:
		l.replaceEncoded(to, parsed, isPath, content)
	case tag == value.Text && isPath && mediumOf(string(body)) == imageMedium:
		to.Add(value.Image, content(string(body)))
	case tag == value.Text && isPath:
		to.Add(value.Bytes, content(string(body)))
	case tag == value.List || tag == value.Fixed || tag == value.Struct:
		defer to.End(to.Begin(tag))
		for len(body) > 0 {
			if tag == value.Struct {
				var name []byte
				_, name, body, _ = value.Next(body)
				to.Text(l.fileColumn(string(name)))
				isPath = pathColumn.Match(name)
			}
			body = l.replaceEncoded(to, body, isPath, content)
		}
	default:
		to.Add(tag, body)
	}
	return rest
}

// value returns the value of a row for Rows.Set.
func (c Column) value(row int) any {
	if c.Null != nil && c.Null[row] || c.Kind == "" {
		return nil
	}
	items := c.Row(row)
	switch {
	case c.Kind == ipcfile.Text:
		return Text(items.Data)
	case c.Kind == ipcfile.JSON:
		return JSON(items.Data)
	case c.Kind == ipcfile.Value:
		return encodedValue(items.Data)
	case c.Kind == ipcfile.Image:
		return Image(items.Data)
	case c.Kind == ipcfile.Bytes:
		return items.Data
	case c.Kind == ipcfile.Bool && len(c.Shape) == 0:
		return items.Data[0] != 0
	}
	return batch.Column{Field: c.Field, Rows: 1, Data: items.Data}
}
