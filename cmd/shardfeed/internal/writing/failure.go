package writing

import (
	"errors"
	"io/fs"

	"github.com/shardfeed/shardfeed/internal/base/fault"
	"github.com/shardfeed/shardfeed/internal/files/atomicdir"
)

// ExceptionName returns the name of the Python exception type to raise for err, or "" for OSError.
func ExceptionName(err error) string {
	_, isInvalidInput := errors.AsType[InputError](err)
	switch {
	case isInvalidInput || fault.KindOf(err) == fault.BadOption:
		return "ValueError"
	case errors.Is(err, ErrOvertaken):
		return "Overtaken"
	case errors.Is(err, atomicdir.ErrKept):
		return "FilesKept"
	case errors.Is(err, fs.ErrExist):
		return "FileExistsError"
	case errors.Is(err, fs.ErrPermission):
		return "PermissionError"
	}
	return ""
}
