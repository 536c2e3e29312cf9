package upload_test

import (
	"context"
	"fmt"
	"log"

	"github.com/shardfeed/shardfeed/internal/storage/write/upload"
)

// This example prints the progress of each process that is writing a table to a bucket.
func ExampleWatcher() {
	watcher := upload.Watcher{URL: "s3://bucket/tokens"}
	_, parts, err := watcher.Status(context.Background())
	if err != nil {
		log.Fatal(err)
	}
	for i, part := range parts {
		fmt.Printf("part %d has %d rows, done: %t\n", i, part.Rows, part.Done)
	}
}
