package typed

import (
	"bufio"
	"bytes"
	"context"
	"encoding/binary"
	"encoding/json"
	"errors"
	"hash/crc32"
	"io"
	"io/fs"
	"os"
	"path/filepath"

	"github.com/shardfeed/shardfeed/internal/encoding/stablejson"
	"github.com/shardfeed/shardfeed/internal/files/atomicdir"
	"github.com/shardfeed/shardfeed/internal/files/disk"
	"github.com/shardfeed/shardfeed/internal/files/slashpath"
	"github.com/shardfeed/shardfeed/internal/storage/format"
	arrowfile "github.com/shardfeed/shardfeed/internal/storage/format/arrow"
	"github.com/shardfeed/shardfeed/internal/storage/format/ipcfile"
	"github.com/shardfeed/shardfeed/internal/storage/mapped"
	"github.com/shardfeed/shardfeed/internal/value/coltype"
)

// The names of the checkpoint files, which are stored next to the directory of an unfinished table.
const (
	// checkpointName contains a Saved as one line of JSON, followed by the pending rows and a CRC-32C of both.
	checkpointName = "saved"
	// partialShardName is the unfinished shard, after it has been moved out of its Writer's directory.
	partialShardName = "kept.arrow"
)

// Saved is a checkpoint of the rows in an unfinished single-shard table. It is not synced to disk, so it is protected
// by checksums, and rows that a crash corrupts are computed again.
type Saved struct {
	Note json.RawMessage // the note that was passed to Save
	mapped.Unfinished

	dir string // the directory that contains the files
}

// Save checkpoints the rows written so far to a single-shard table, so that [Restore] can recover them if the process
// is killed. w is the table's Writer, or nil if there are no rows yet.
func Save(table string, w *Writer, note json.RawMessage) (err error) {
	var rows mapped.Unfinished
	dir := slashpath.Dir(table)
	if w == nil {
		err = atomicdir.MkdirAll(dir)
	} else {
		rows, err = w.shards.Unfinished()
	}
	if err != nil {
		return err
	}
	if rows.File != "" {
		if rows.File, err = slashpath.Rel(dir, rows.File); err != nil { // other machines may mount the directory at a different path
			return err
		}
	}
	line, err := stablejson.Marshal(Saved{Note: note, Unfinished: rows})
	if err != nil {
		return err
	}
	content := append(append(line, '\n'), rows.Pending...)
	content = binary.LittleEndian.AppendUint32(content, crc32.Checksum(content, ipcfile.CRC32C))
	next := slashpath.Join(dir, checkpointName+".next")
	if err := os.WriteFile(next, content, 0o666); err != nil {
		return err
	}
	if err := disk.Rename(next, slashpath.Join(dir, checkpointName)); err != nil {
		return err
	}
	return disk.RemoveAll(slashpath.Join(dir, partialShardName))
}

// Suspend is like Abort, but keeps the rows recorded by the last Save.
func (w *Writer) Suspend() error {
	w.shards.Stop() // Windows cannot move the unfinished shard while it is open
	_, err := claimCheckpoint(slashpath.Dir(w.dir))
	return errors.Join(err, w.Abort())
}

// Restore returns a table's saved state, or nil if there is no intact one. Call it before Create,
// which removes the files of earlier Writers.
func Restore(table string) (*Saved, error) {
	s, err := claimCheckpoint(slashpath.Dir(table))
	if s == nil || err != nil || s.File == "" {
		return s, err
	}
	file, err := os.Open(slashpath.Join(s.dir, partialShardName))
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	if err != nil {
		return nil, err
	}
	defer file.Close()
	sum := crc32.New(ipcfile.CRC32C)
	size, err := io.Copy(sum, io.LimitReader(file, s.Size))
	if err != nil || size != s.Size || sum.Sum32() != s.CRC {
		return nil, err
	}
	return s, nil
}

// claimCheckpoint reads the checkpoint in dir, and moves the unfinished shard out of the Writer's directory so that
// cleanup does not remove it. It returns nil if the checkpoint is missing or corrupt.
func claimCheckpoint(dir string) (*Saved, error) {
	content, err := os.ReadFile(slashpath.Join(dir, checkpointName))
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	if err != nil {
		return nil, err
	}
	end := len(content) - crc32.Size
	if end < 0 || crc32.Checksum(content[:end], ipcfile.CRC32C) != binary.LittleEndian.Uint32(content[end:]) {
		return nil, nil
	}
	s := &Saved{dir: dir}
	line, pending, _ := bytes.Cut(content[:end], []byte{'\n'})
	if json.Unmarshal(line, s) != nil {
		return nil, nil
	}
	s.Pending = pending
	if !filepath.IsLocal(s.File) {
		return s, nil
	}
	// The file may already have been moved.
	if err := disk.Rename(slashpath.Join(dir, s.File), slashpath.Join(dir, partialShardName)); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, err
	}
	return s, nil
}

// Forget removes a table's saved state.
func Forget(table string) error {
	dir := slashpath.Dir(table)
	return errors.Join(
		disk.RemoveAll(slashpath.Join(dir, checkpointName)),
		disk.RemoveAll(slashpath.Join(dir, checkpointName+".next")),
		disk.RemoveAll(slashpath.Join(dir, partialShardName)),
	)
}

// CopyTo appends the saved rows to a Writer, whose keys may be wider.
func (s *Saved) CopyTo(ctx context.Context, w *Writer) error {
	rows := s.Unfinished
	rows.File = slashpath.Join(s.dir, partialShardName)
	return w.copyUnfinished(ctx, rows)
}

func (w *Writer) copyUnfinished(ctx context.Context, rows mapped.Unfinished) error {
	if err := w.copyShard(ctx, rows.File, rows.FileRows); err != nil {
		return err
	}
	return w.copyFile(ctx, w.dir, bytes.NewReader(rows.Pending), rows.PendingRows)
}

func (w *Writer) copyShard(ctx context.Context, name string, rows int) error {
	if rows == 0 {
		return nil
	}
	file, err := os.Open(name)
	if err != nil {
		return err
	}
	defer file.Close()
	return w.copyFile(ctx, name, file, rows)
}

// copyFile appends the first numRows rows of an Arrow file created by a Writer. The file may be unfinished, because
// its footer is not read.
func (w *Writer) copyFile(ctx context.Context, name string, file io.Reader, numRows int) error {
	if numRows == 0 {
		return nil
	}
	in := bufio.NewReader(file)
	if _, err := in.Discard(len("ARROW1\x00\x00")); err != nil {
		return err
	}
	return arrowfile.ReadWhole(name, in, numRows, func(columns []format.Column, _ []coltype.Type) error {
		if ctx.Err() != nil {
			return context.Cause(ctx)
		}
		block := rowsFromColumns(columns, nil)
		return w.Write(block, 0, block.Len)
	})
}
