package main

import (
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"

	"github.com/shardfeed/shardfeed/pipeline"
	"github.com/shardfeed/shardfeed/sampler"
)

// A checkpoint is a directory with a cursor of each rank. The ranks don't wait for each other, so the
// newest checkpoint may be incomplete.
const checkpointName = "step-%09d-ranks-%d"

// save adds the cursor of a rank to its checkpoint, atomically.
func save(j job, cursor sampler.Cursor) error {
	dir := filepath.Join(j.Dir, fmt.Sprintf(checkpointName, cursor.Step, j.World))
	if err := os.MkdirAll(dir, 0o777); err != nil {
		return err
	}
	text, err := json.Marshal(cursor)
	if err != nil {
		return err
	}
	file, err := os.Create(cursorFile(dir, j.Rank) + ".new")
	if err != nil {
		return err
	}
	_, err = file.Write(text)
	if err := errors.Join(err, file.Sync(), file.Close()); err != nil { // without Sync, a power cut could leave an empty file
		return err
	}
	return os.Rename(file.Name(), cursorFile(dir, j.Rank))
}

// load returns the position of the newest complete checkpoint, or the zero Cursor.
func load(dir string) (sampler.Cursor, error) {
	checkpoints, err := os.ReadDir(dir)
	if err != nil {
		return sampler.Cursor{}, err
	}
	for _, checkpoint := range slices.Backward(checkpoints) {
		var step, world int
		if _, err := fmt.Sscanf(checkpoint.Name(), checkpointName, &step, &world); err != nil {
			return sampler.Cursor{}, fmt.Errorf("invalid checkpoint name %s: %w", checkpoint.Name(), err)
		}
		cursor, err := join(filepath.Join(dir, checkpoint.Name()), world)
		if !errors.Is(err, fs.ErrNotExist) {
			return cursor, err
		}
	}
	return sampler.Cursor{}, nil
}

// join returns one cursor with the bookmarks of all ranks of a checkpoint.
func join(dir string, world int) (sampler.Cursor, error) {
	cursors := make([]sampler.Cursor, world)
	for rank := range cursors {
		text, err := os.ReadFile(cursorFile(dir, rank))
		if err != nil {
			return sampler.Cursor{}, err
		}
		if err := json.Unmarshal(text, &cursors[rank]); err != nil {
			return sampler.Cursor{}, err
		}
	}
	return pipeline.JoinCursors(cursors...)
}

func cursorFile(dir string, rank int) string { return filepath.Join(dir, fmt.Sprint(rank, ".json")) }
