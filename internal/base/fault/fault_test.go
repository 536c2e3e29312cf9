package fault

import (
	"errors"
	"fmt"
	"io/fs"
	"syscall"
	"testing"

	_ "github.com/shardfeed/shardfeed/internal/testsupport/testenv"
)

func TestKindOf(t *testing.T) {
	cut := MarkUnreadable(errors.New("Options.Fill: the file is truncated")) // "Options.Fill" is a file name here
	option := Optionf("%s has no type: set Options.TokenType", "Options.Fill")
	for _, c := range []struct {
		err  error
		kind Kind
	}{
		{errors.New("Options.Fill"), Other},
		{fmt.Errorf("shards: %w", cut), Unreadable},
		{fmt.Errorf("shards: %w", option), BadOption},
		{MarkUnreadable(fmt.Errorf("a.bin: %w", option)), BadOption},
		{Optionf("%w: set Options.Field", cut), BadOption},
		{Optionf("%w: set Options.CopyFiles", fs.ErrNotExist), Missing},
		{Optionf("%w: set Options.Cache", syscall.ENOSPC), Unreadable},
	} {
		if got := KindOf(c.err); got != c.kind {
			t.Errorf("%v has the kind %d, want %d", c.err, got, c.kind)
		}
	}
	if e, _ := errors.AsType[*Error](option); e.Option != "Options.TokenType" {
		t.Errorf("Option = %q, want Options.TokenType", e.Option)
	}
	if err := MarkUnreadable(nil); err != nil {
		t.Errorf("MarkUnreadable(nil) = %v, want nil", err)
	}
}
