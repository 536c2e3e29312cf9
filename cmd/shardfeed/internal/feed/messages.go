package feed

import (
	"errors"
	"io/fs"
	"reflect"
	"strings"
	"syscall"

	"github.com/shardfeed/shardfeed/cmd/shardfeed/internal/optionname"
	"github.com/shardfeed/shardfeed/internal/redact"
	"github.com/shardfeed/shardfeed/internal/unreadable"
	"github.com/shardfeed/shardfeed/pipeline"
)

// optionError says that a Request or a Call is wrong, or doesn't fit the data.
type optionError struct{ error }

// openingError returns an error of opening the data as an optionError, unless a file is missing or
// can't be read. If the message names an option as the cause or the cure, the options don't fit.
func (r *Request) openingError(err error) error {
	_, system := errors.AsType[syscall.Errno](err)
	namesOption := r.inPython(err.Error()) != err.Error() || strings.Contains(err.Error(), "the csv option")
	if system || errors.Is(err, fs.ErrNotExist) || unreadable.Is(err) && !namesOption {
		return err
	}
	return optionError{err}
}

func (r *Request) failure(err error) Failure {
	f := Failure{Error: short(r.inPython(redact.Text(err.Error()))), Kind: "data"}
	if _, ok := errors.AsType[optionError](err); ok {
		f.Kind = "value"
	} else if errors.Is(err, fs.ErrNotExist) {
		f.Kind = "missing"
	}
	return f
}

// short truncates a text. With escapes, a message may have 16 KiB.
func short(text string) string { return strings.ToValidUTF8(text[:min(len(text), 2<<10)], "") }

// inPython replaces Go's names of options in a message, such as Options.TokenType, by Python's.
func (r *Request) inPython(message string) string {
	return optionname.Replace(message, r.paths(), pythonName)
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
	"Options": reflect.TypeFor[pipeline.Config](),
	"Config":  reflect.TypeFor[pipeline.Config](),
	"Images":  reflect.TypeFor[pipeline.Images](),
	"Packing": reflect.TypeFor[pipeline.Packing](),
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
	name := optionname.Words(field, "_")
	if owner == "Images" {
		name = "image_" + name
	}
	if other, ok := otherNames[name]; ok {
		return other
	}
	return name
}
