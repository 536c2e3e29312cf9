package feed

import (
	"cmp"
	"errors"
	"reflect"
	"strings"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/cmd/shardfeed/internal/feed/jobs"
	"github.com/shardfeed/shardfeed/internal/base/fault"
	"github.com/shardfeed/shardfeed/internal/engine"
	"github.com/shardfeed/shardfeed/internal/remote/redact"
)

// invalidRequest marks an error as caused by invalid arguments, so that Python raises ValueError. Errors that occur
// while reading an open dataset raise OSError instead, even if different options would avoid them. Streams are an
// exception: see classifyReadError.
type invalidRequest struct{ error }

// classifyOpenError wraps an error from opening a dataset in invalidRequest, so that Python raises ValueError. Errors
// about missing or unreadable files are returned unchanged.
func classifyOpenError(err error) error {
	if kind := fault.KindOf(err); kind == fault.Missing || kind == fault.Unreadable {
		return err
	}
	return invalidRequest{err}
}

// toFailure converts err to a Failure, which tells Python the type and message of the exception to raise.
func (r *Request) toFailure(err error) Failure {
	if raised, ok := errors.AsType[*jobs.Exception](err); ok {
		return Failure{Error: truncate(r.translateOptionNames(raised.Location)), Kind: "transform", Exception: raised.Pickle}
	}
	if ended, ok := errors.AsType[*jobs.WorkerExitError](err); ok {
		return Failure{Error: truncate(ended.Job), Kind: "worker"}
	}
	f := Failure{Error: truncate(r.translateOptionNames(redact.Text(err.Error()))), Kind: "data"}
	if _, ok := errors.AsType[invalidRequest](err); ok {
		f.Kind = "value"
	} else if fault.KindOf(err) == fault.Missing {
		f.Kind = "missing"
	}
	_, bad := errors.AsType[*batch.SampleError](err)
	f.OfRow = f.Kind != "data" || bad && !fault.IsTransient(err)
	return f
}

// truncate shortens text to at most 2 KiB of valid UTF-8, so that it fits in a 16 KiB message even after JSON
// escaping.
func truncate(text string) string { return strings.ToValidUTF8(text[:min(len(text), 2<<10)], "") }

// translateOptionNames replaces the Go option names in message, such as Options.TokenType, with their Python
// equivalents.
func (r *Request) translateOptionNames(message string) string {
	return fault.Respell(message, r.paths(), pythonName)
}

// paths returns the dataset paths of r and of all its nested requests.
func (r *Request) paths() []string {
	paths := []string{r.Path}
	if r.Operation != nil {
		for i := range r.Operation.Of {
			paths = append(paths, r.Operation.Of[i].paths()...)
		}
	}
	return paths
}

// optionStructs maps the struct names that appear in error messages to the types whose fields Python sets. "Options"
// maps to Config, which embeds it.
var optionStructs = map[string]reflect.Type{
	"Options":   reflect.TypeFor[engine.Config](),
	"Config":    reflect.TypeFor[engine.Config](),
	"Images":    reflect.TypeFor[engine.Images](),
	"Streaming": reflect.TypeFor[engine.Streaming](),
	"Packing":   reflect.TypeFor[engine.Packing](),
}

// pythonNameOverrides lists the options whose Python name is not simply the Go name in snake case.
var pythonNameOverrides = map[string]string{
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

// pythonName returns the name of the Python argument that corresponds to the Go option structName.field, or "" if
// there is no such option.
func pythonName(structName, field string) string {
	if optionStructs[structName] == nil {
		return ""
	}
	if _, ok := optionStructs[structName].FieldByName(field); !ok {
		return ""
	}
	name := fault.Words(field, "_")
	if structName == "Images" {
		name = "image_" + name
	}
	return cmp.Or(pythonNameOverrides[name], name)
}
