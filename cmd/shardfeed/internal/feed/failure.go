package feed

import (
	"errors"
	"reflect"
	"strings"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/cmd/shardfeed/internal/feed/jobs"
	"github.com/shardfeed/shardfeed/internal/fault"
	"github.com/shardfeed/shardfeed/internal/redact"
	"github.com/shardfeed/shardfeed/pipeline"
)

// refusal is an error in a Request or a Call. Python raises ValueError for it. Once the data is
// open, an error in reading it is an OSError, even if an option would cure it, unless it has streams.
type refusal struct{ error }

// openingError returns an error of opening the data as a refusal, unless a file is the cause.
func openingError(err error) error {
	if kind := fault.KindOf(err); kind == fault.Missing || kind == fault.Unreadable {
		return err
	}
	return refusal{err}
}

func (r *Request) failure(err error) Failure {
	if raised, ok := errors.AsType[*jobs.Exception](err); ok {
		return Failure{Error: short(r.inPython(raised.Where)), Kind: "transform", Exception: raised.Pickle}
	}
	if ended, ok := errors.AsType[*jobs.EndedError](err); ok {
		return Failure{Error: short(ended.Doing), Kind: "worker"}
	}
	f := Failure{Error: short(r.inPython(redact.Text(err.Error()))), Kind: "data"}
	if _, ok := errors.AsType[refusal](err); ok {
		f.Kind = "value"
	} else if fault.KindOf(err) == fault.Missing {
		f.Kind = "missing"
	}
	_, bad := errors.AsType[*batch.SampleError](err)
	f.OfRow = f.Kind != "data" || bad && !fault.IsPassing(err)
	return f
}

// short truncates a text. With escapes, a message may have 16 KiB.
func short(text string) string { return strings.ToValidUTF8(text[:min(len(text), 2<<10)], "") }

// inPython replaces Go's names of options in a message, such as Options.TokenType, by Python's.
func (r *Request) inPython(message string) string {
	return fault.Respell(message, r.paths(), pythonName)
}

func (r *Request) paths() []string {
	paths := []string{r.Path}
	if r.Operation != nil {
		for i := range r.Operation.Of {
			paths = append(paths, r.Operation.Of[i].paths()...)
		}
	}
	return paths
}

// owners are the types whose fields Python sets. Config embeds Options.
var owners = map[string]reflect.Type{
	"Options":   reflect.TypeFor[pipeline.Config](),
	"Config":    reflect.TypeFor[pipeline.Config](),
	"Images":    reflect.TypeFor[pipeline.Images](),
	"Streaming": reflect.TypeFor[pipeline.Streaming](),
	"Packing":   reflect.TypeFor[pipeline.Packing](),
}

// otherNames has the options whose names in Python aren't their names in Go, in snake case.
var otherNames = map[string]string{
	"workers":             "num_workers",
	"prefetch":            "prefetch_factor",
	"fill_text":           "fill",
	"image_height":        "image_size",
	"image_scale":         "scale",
	"image_ratio":         "ratio",
	"image_resize":        "resize",
	"image_interpolation": "interpolation",
	"image_mode":          "mode",
	"image_mean":          "mean",
	"image_std":           "std",
	"image_type":          "dtype",
}

// pythonName returns Python's name for a field, or "" if there is no such field.
func pythonName(owner, field string) string {
	if owners[owner] == nil {
		return ""
	}
	if _, ok := owners[owner].FieldByName(field); !ok {
		return ""
	}
	name := fault.Words(field, "_")
	if owner == "Images" {
		name = "image_" + name
	}
	if other, ok := otherNames[name]; ok {
		return other
	}
	return name
}
