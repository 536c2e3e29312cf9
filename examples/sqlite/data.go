package main

import (
	"context"
	"database/sql"

	"github.com/parquet-go/parquet-go"
)

const recentReviews = `
CREATE TABLE reviews (id INTEGER PRIMARY KEY, text TEXT, liked BOOLEAN, tokens TEXT);
INSERT INTO reviews VALUES
	(0, 'good', true, '[1]'),
	(1, 'not good', false, '[2, 1]'),
	(2, 'very very good', true, '[3, 3, 1]'),
	(3, 'bad', false, '[4]')`

// archived is a row of the Parquet file.
type archived struct {
	Text   string  `parquet:"text"`
	Liked  bool    `parquet:"liked"`
	Tokens []int32 `parquet:"tokens,list"`
}

// makeData fills the database, and writes the Parquet file.
func makeData(ctx context.Context, db *sql.DB, archive string) error {
	if _, err := db.ExecContext(ctx, recentReviews); err != nil {
		return err
	}
	return parquet.WriteFile(archive, []archived{
		{"not bad", true, []int32{2, 4}},
		{"not very very good", false, []int32{2, 3, 3, 1}},
	})
}
