package results

import (
	"reflect"
	"slices"
	"strings"

	"github.com/shardfeed/shardfeed/internal/base/lazy"
	"github.com/shardfeed/shardfeed/internal/encoding/stabletext"
	"github.com/shardfeed/shardfeed/internal/engine"
	"github.com/shardfeed/shardfeed/internal/engine/filesum"
)

// lenientOptions matches the Options of a storage.Origin that only decide whether something is an error. A job may
// resume with a higher SkipBad, which comes last, and a pipeline sets LoosePad whenever it has a Transform.
var lenientOptions = lazy.Regexp(` Loose(Fill|Pad)=true| SkipBad=\d+$`)

// hashReadingOptions hashes the options that affect the contents of data's rows.
func hashReadingOptions(data *engine.Pipeline) string {
	var tableOptions []string
	for _, table := range data.Tables() {
		tableOptions = append(tableOptions, strings.TrimSpace(lenientOptions().ReplaceAllString(" "+table.Origin().Options, "")))
	}
	// The pipeline itself decodes images, and pads the columns of custom data and of a Transform.
	cfg := data.Config()
	pipelineOptions := []any{cfg.Images, cfg.Pad, cfg.PadMultiple, cfg.MaxLength}
	return filesum.Hash(tableOptions, describe(reflect.ValueOf(pipelineOptions)))
}

// describe formats v for a stored hash. It omits addresses and functions, which differ between runs, and fields with
// zero values, so that a release can add options. It includes the names of structs and fields.
func describe(v reflect.Value) string {
	var parts []string
	switch v.Kind() {
	case reflect.Invalid, reflect.Func, reflect.Chan:
		return ""
	case reflect.Interface, reflect.Pointer:
		return describe(v.Elem())
	case reflect.Struct:
		parts = append(parts, v.Type().Name())
		for field, value := range v.Fields() {
			if field.IsExported() && !value.IsZero() {
				parts = append(parts, field.Name+"="+describe(value))
			}
		}
	case reflect.Slice, reflect.Array:
		for i := range v.Len() {
			parts = append(parts, describe(v.Index(i)))
		}
	case reflect.Map:
		for key, value := range v.Seq2() {
			parts = append(parts, describe(key)+"="+describe(value))
		}
		slices.Sort(parts)
	default:
		return stabletext.Sprintf("%#v", v)
	}
	return "{" + strings.Join(parts, " ") + "}"
}
