package folder

import (
	"bytes"
	"encoding/json"
	"maps"
	"slices"

	"github.com/shardfeed/shardfeed/internal/storage/format"
	"github.com/shardfeed/shardfeed/internal/value"
)

// replacePaths returns the metadata value cell with each file path replaced by content(path). Inside JSON values, the
// contents are base64-encoded.
func (l mediaColumn) replacePaths(cell any, content func(path string) []byte) any {
	switch v := cell.(type) {
	case format.Text:
		if len(v) == 0 {
			return nil
		}
		return sampleValue(l.MediaType, content(string(v)))
	case value.Buffer:
		var to value.Buffer
		l.replacePathsInEncoded(&to, v, l.isPathColumn, content)
		return to
	case format.JSON:
		if !l.isPathColumn && !bytes.Contains(v, []byte("file_name")) {
			break
		}
		var parsed any
		decoder := json.NewDecoder(bytes.NewReader(v))
		decoder.UseNumber()
		if decoder.Decode(&parsed) == nil {
			text, _ := format.AppendJSON(nil, l.replacePathsInJSON(parsed, l.isPathColumn, content)) // encoding parsed JSON and bytes cannot fail
			return format.JSON(text)
		}
	}
	return cell
}

// replacePathsInJSON recursively replaces each file path in a parsed JSON value with content(path). isPath says
// whether strings at this level are paths. Inside objects, the key determines that.
func (l mediaColumn) replacePathsInJSON(value any, isPath bool, content func(path string) []byte) any {
	switch v := value.(type) {
	case string:
		if isPath {
			return content(v)
		}
	case []any:
		for i, item := range v {
			v[i] = l.replacePathsInJSON(item, isPath, content)
		}
	case map[string]any:
		fields := map[string]any{}
		for _, key := range slices.Sorted(maps.Keys(v)) {
			name := contentColumnName(l.MediaType, key)
			if _, taken := v[name]; taken {
				name = key
			}
			fields[name] = l.replacePathsInJSON(v[key], pathColumn().MatchString(key), content)
		}
		return fields
	}
	return value
}

// replacePathsInEncoded copies the first binary-encoded value in values to dst, replacing each file path with
// content(path). isPath says whether strings at this level are paths. It returns the bytes that follow the first
// value.
func (l mediaColumn) replacePathsInEncoded(dst *value.Buffer, values []byte, isPath bool, content func(path string) []byte) []byte {
	tag, body, rest, _ := value.Next(values) // cannot fail, because this process encoded the values
	var parsed value.Buffer
	switch {
	case tag == value.JSON && parsed.Parse(body) == nil:
		l.replacePathsInEncoded(dst, parsed, isPath, content)
	case tag == value.Text && isPath && format.MediaTypeOf(string(body)) == format.ImageMedia:
		dst.Add(value.Image, content(string(body)))
	case tag == value.Text && isPath:
		dst.Add(value.Bytes, content(string(body)))
	case tag == value.List || tag == value.Fixed || tag == value.Struct:
		defer dst.End(dst.Begin(tag))
		for len(body) > 0 {
			if tag == value.Struct {
				var name []byte
				_, name, body, _ = value.Next(body)
				dst.Text(contentColumnName(l.MediaType, string(name)))
				isPath = pathColumn().Match(name)
			}
			body = l.replacePathsInEncoded(dst, body, isPath, content)
		}
	default:
		dst.Add(tag, body)
	}
	return rest
}
