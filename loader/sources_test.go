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
type fakeSQLDriver struct {
	driver.Conn
	words []string
	end   error
}

func openFakeDB(text string, end error) *sql.DB {
	return sql.OpenDB(&fakeSQLDriver{words: strings.Fields(text), end: end})
}

func (w *fakeSQLDriver) Connect(context.Context) (driver.Conn, error) { return w, nil }
func (w *fakeSQLDriver) Driver() driver.Driver                        { return nil }
func (w *fakeSQLDriver) Close() error                                 { return nil }
func (w *fakeSQLDriver) Columns() []string                            { return []string{"word"} }

func (w *fakeSQLDriver) QueryContext(context.Context, string, []driver.NamedValue) (driver.Rows, error) {
	return new(*w), nil
}

func (w *fakeSQLDriver) Next(row []driver.Value) error {
	if len(w.words) == 0 {
		return w.end
	}
	row[0], w.words = w.words[0], w.words[1:]
	return nil
}

func TestRowsReportsErrorsAndReleasesConnection(t *testing.T) {
	for text, want := range map[string]string{"1 2": "unexpected EOF", "1 2 x 4": "invalid syntax"} {
		db := openFakeDB(text, io.ErrUnexpectedEOF)
		defer db.Close()
		query := func(context.Context) (*sql.Rows, error) { return db.Query("") }
		numbers := loader.Rows(query, func(rows *sql.Rows, n *int) error { return rows.Scan(n) })
		var got []int
		var last error
		for n, err := range loader.Map(t.Context(), numbers, passThrough, loader.Config{}) {
			got, last = append(got, n), err
		}
		if !slices.Equal(got, []int{1, 2, 0}) || !strings.Contains(fmt.Sprint(last), want) || db.Stats().InUse != 0 {
			t.Errorf("%s: got %v and %v, with %d connections in use", text, got, last, db.Stats().InUse)
		}
	}
}
