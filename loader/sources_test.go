package loader_test

import (
	"context"
	"database/sql"
	"database/sql/driver"
	"fmt"
	"io"
	"slices"
	"strings"
	"testing"

	"github.com/shardfeed/shardfeed/loader"
)

// fakeSQLDriver is a database/sql driver that returns one row per word for every query. After the last row, it
// returns the error in the end field.
type wordTable struct {
	driver.Conn
	words []string
	end   error
}

func openWords(text string, end error) *sql.DB {
	return sql.OpenDB(&wordTable{words: strings.Fields(text), end: end})
}

func (w *wordTable) Connect(context.Context) (driver.Conn, error) { return w, nil }
func (w *wordTable) Driver() driver.Driver                        { return nil }
func (w *wordTable) Close() error                                 { return nil }
func (w *wordTable) Columns() []string                            { return []string{"word"} }

func (w *wordTable) QueryContext(context.Context, string, []driver.NamedValue) (driver.Rows, error) {
	return new(*w), nil
}

func (w *wordTable) Next(row []driver.Value) error {
	if len(w.words) == 0 {
		return w.end
	}
	row[0], w.words = w.words[0], w.words[1:]
	return nil
}

func TestRowsReportErrorsAndReturnTheConnection(t *testing.T) {
	for text, want := range map[string]string{"1 2": "unexpected EOF", "1 2 x 4": "invalid syntax"} {
		db := openWords(text, io.ErrUnexpectedEOF)
		defer db.Close()
		query := func(context.Context) (*sql.Rows, error) { return db.Query("") }
		numbers := loader.Rows(query, func(rows *sql.Rows, n *int) error { return rows.Scan(n) })
		var got []int
		var last error
		for n, err := range loader.Map(t.Context(), numbers, unchanged, loader.Config{}) {
			got, last = append(got, n), err
		}
		if !slices.Equal(got, []int{1, 2, 0}) || !strings.Contains(fmt.Sprint(last), want) || db.Stats().InUse != 0 {
			t.Errorf("%s: got %v and %v, with %d connections in use", text, got, last, db.Stats().InUse)
		}
	}
}
