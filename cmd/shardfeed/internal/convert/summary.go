package convert

import (
	"context"
	"encoding/json"
	"os"

	"github.com/shardfeed/shardfeed/internal/storage"
	"github.com/shardfeed/shardfeed/internal/storage/write/upload"
)

// summary is the JSON object that "convert --json" prints for each output directory.
type summary struct {
	Rows   int    `json:"rows"`
	Shards int    `json:"shards"`
	Bytes  int64  `json:"bytes"` // total size of the files in Dir
	Dir    string `json:"dir"`
}

// printSummary prints the row count, shard count and total size of the dataset in dir as JSON.
func printSummary(ctx context.Context, dir string, warn func(string)) error {
	size, err := datasetSize(ctx, dir, warn)
	if err != nil {
		return err
	}
	return json.NewEncoder(os.Stdout).Encode(summary{size.Rows, size.Shards, size.Bytes, dir})
}

func datasetSize(ctx context.Context, dir string, warn func(string)) (upload.Size, error) {
	if upload.IsURL(dir) {
		session := upload.NewSession(warn)
		session.AssumeReachable(dir) // the conversion has just written there
		return upload.SizeOf(ctx, session, dir)
	}
	table, err := storage.Open(dir, storage.Options{Nulls: true})
	if err != nil {
		return upload.Size{}, err
	}
	defer table.Close()
	files, err := os.ReadDir(dir)
	if err != nil {
		return upload.Size{}, err
	}
	size := upload.Size{Rows: table.Len(), Shards: len(table.Rows())}
	for _, f := range files {
		info, err := f.Info()
		if err != nil {
			return upload.Size{}, err
		}
		size.Bytes += info.Size()
	}
	return size, nil
}
