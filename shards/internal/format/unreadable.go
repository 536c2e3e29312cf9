package format

import (
	"context"
	"errors"

	"github.com/shardfeed/shardfeed/internal/unreadable"
)

// markUnreadable marks the errors of opening and reading parts as those of their files.
func markUnreadable(parts []Part, err error) ([]Part, error) {
	for i, p := range parts {
		parts[i] = p.marking()
	}
	return parts, ofFile(err)
}

func (p Part) marking() Part {
	read, typed := p.Read, p.Typed
	p.Read = func(ctx context.Context, write func([]Column) error) error { return ofFile(read(ctx, write)) }
	if typed != nil {
		p.Typed = func(columns []Column) Part { return typed(columns).marking() }
	}
	return p
}

// ofFile marks an error, unless it is about the text of a line, which options may cure.
func ofFile(err error) error {
	if _, ok := errors.AsType[*lineError](err); ok {
		return err
	}
	return unreadable.Mark(err)
}
