package feed

import (
	"cmp"
	"errors"
	"reflect"
	"strings"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/cmd/shardfeed/internal/feed/jobs"
	"github.com/shardfeed/shardfeed/internal/base/fault"
	"github.com/shardfeed/shardfeed/internal/remote/redact"
	"github.com/shardfeed/shardfeed/pipeline"
)

// invalidRequest is an error in a Request or a Call. Python raises ValueError for it. A read of open data
// fails with OSError instead, even if another option would avoid the error. For the exception to this rule,
// see readingError.
type invalidRequest struct{ error }

// openingError blames an error of opening the data on the request, unless a file is missing or unreadable.
func openingError(err error) error {
	if kind := fault.KindOf(err); kind == fault.Missing || kind == fault.Unreadable {
		return err
	}
	return invalidRequest{err}
}

// failure converts an error for Python.
func (r *Request) failure(err error) Failure {
	if raised, ok := errors.AsType[*jobs.Exception](err); ok {
		return Failure{Error: truncated(r.inPython(raised.Where)), Kind: "transform", Exception: raised.Pickle}
	}
	if ended, ok := errors.AsType[*jobs.EndedError](err); ok {
		return Failure{Error: truncated(ended.Doing), Kind: "worker"}
	}
	f := Failure{Error: truncated(r.inPython(redact.Text(err.Error()))), Kind: "data"}
	if _, ok := errors.AsType[invalidRequest](err); ok {
		f.Kind = "value"
	} else if fault.KindOf(err) == fault.Missing {
		f.Kind = "missing"
	}
	_, bad := errors.AsType[*batch.SampleError](err)
	f.OfRow = f.Kind != "data" || bad && !fault.IsPassing(err)
	return f
}

// truncated returns the first 2 KiB of a text. Even with JSON's escapes, they fit into a message of 16 KiB.
func truncated(text string) string { return strings.ToValidUTF8(text[:min(len(text), 2<<10)], "") }

// inPython replaces Go's names of options in a message, such as Options.TokenType, by Python's.
func (r *Request) inPython(message string) string {
	return fault.Respell(message, r.paths(), pythonName)
}

// paths returns all paths of a request. inPython leaves them as they are.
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

// otherNames has the options whose Python name isn't just the Go name in snake case.
var otherNames = map[string]string{
	"workers":             "num_workers",
	"prefetch":            "prefetch_factor",
	"fill_text":           "fill",
	"categories":          "types",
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
	return cmp.Or(otherNames[name], name)
}
