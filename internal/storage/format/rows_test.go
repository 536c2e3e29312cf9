package format

import (
	"errors"
	"strings"
	"testing"
)

func TestErrAtNamesTheLineOnce(t *testing.T) {
	rows := NewRows("a.csv", nil)
	err := rows.ErrAt(2, rows.ErrAt(2, errors.New("the cause")))
	if want := "row 0: line 2: the cause"; !strings.HasSuffix(err.Error(), want) {
		t.Errorf("got %q, want the suffix %q", err, want)
	}
}
