package main

import (
	"context"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"

	"github.com/shardfeed/shardfeed/sampler"
	"github.com/shardfeed/shardfeed/trainer/ranks/local"
)

const checkpointName = "checkpoint.json"

// checkpoint describes the last step that all ranks have finished.
type checkpoint struct {
	Cursor sampler.Cursor `json:"cursor"`
	// Sizes has the length of each rank's file after that step. It also covers the ranks of earlier runs.
	Sizes []int64 `json:"sizes"`
}

// loadCheckpoint returns the checkpoint in dir, or the zero checkpoint for a new job.
func loadCheckpoint(dir string) (saved checkpoint, err error) {
	path := filepath.Join(dir, checkpointName)
	text, err := os.ReadFile(path)
	if errors.Is(err, fs.ErrNotExist) {
		return saved, nil
	}
	if err != nil {
		return saved, err
	}
	if err := json.Unmarshal(text, &saved); err != nil {
		return saved, fmt.Errorf("%s: %w", path, err)
	}
	return saved, nil
}

// save replaces the checkpoint in dir atomically.
func (c checkpoint) save(dir string) error {
	path := filepath.Join(dir, checkpointName)
	file, err := os.Create(path + ".new")
	if err != nil {
		return err
	}
	if err := errors.Join(json.NewEncoder(file).Encode(c), file.Sync(), file.Close()); err != nil {
		return err
	}
	return os.Rename(file.Name(), path)
}

// output is the file to which a rank appends its lines.
type output struct {
	group *local.Group
	dir   string
	file  *os.File
	saved checkpoint // rank 0 keeps it up to date
}

func rankFile(dir string, rank int) string {
	return filepath.Join(dir, fmt.Sprintf("rank-%d.jsonl", rank))
}

// openOutput discards what was written after the checkpoint, and opens this rank's file. All ranks call it.
func openOutput(ctx context.Context, group *local.Group, dir string, saved checkpoint) (*output, error) {
	out := &output{group: group, dir: dir, saved: saved}
	if group.Rank() == 0 {
		if err := out.rollBack(); err != nil {
			return nil, err
		}
	}
	_, err := group.AllGather(ctx, nil) // no rank writes until the files are rolled back
	if err != nil {
		return nil, err
	}
	out.file, err = os.OpenFile(rankFile(dir, group.Rank()), os.O_CREATE|os.O_WRONLY|os.O_APPEND, 0o666)
	return out, err
}

// rollBack truncates the files of earlier runs to their saved sizes, and adds the files of new ranks to the checkpoint.
func (o *output) rollBack() error {
	if err := os.MkdirAll(o.dir, 0o777); err != nil {
		return err
	}
	for rank, size := range o.saved.Sizes {
		if err := truncate(rankFile(o.dir, rank), size); err != nil {
			return err
		}
	}
	for rank := len(o.saved.Sizes); rank < o.group.Size(); rank++ {
		if _, err := os.Stat(rankFile(o.dir, rank)); err == nil {
			return fmt.Errorf("file %s exists but is not listed in %s; use an empty output directory", rankFile(o.dir, rank), checkpointName)
		}
		o.saved.Sizes = append(o.saved.Sizes, 0)
	}
	return o.saved.save(o.dir)
}

// truncate cuts a file to its saved size. It fails if lines that the checkpoint counts are missing.
func truncate(path string, size int64) error {
	info, err := os.Stat(path)
	if errors.Is(err, fs.ErrNotExist) && size == 0 {
		return nil
	}
	if err != nil {
		return err
	}
	if info.Size() < size {
		return fmt.Errorf("%s has %d bytes, but %s expects %d; restore the file, or use an empty output directory", path, info.Size(), checkpointName, size)
	}
	return os.Truncate(path, size)
}

// commit appends the lines of a step, waits for the slowest rank, and saves the checkpoint. All ranks call it.
func (o *output) commit(ctx context.Context, lines []byte, after sampler.Cursor) error {
	if _, err := o.file.Write(lines); err != nil {
		return err
	}
	if err := o.file.Sync(); err != nil {
		return err
	}
	written, err := o.group.AllGather(ctx, binary.BigEndian.AppendUint64(nil, uint64(len(lines))))
	if err != nil || o.group.Rank() != 0 {
		return err
	}
	for rank, size := range written {
		o.saved.Sizes[rank] += int64(binary.BigEndian.Uint64(size))
	}
	o.saved.Cursor = after
	return o.saved.save(o.dir)
}
