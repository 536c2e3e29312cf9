package train

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strconv"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/base/lazy"
	"github.com/shardfeed/shardfeed/internal/files/atomicdir"
	"github.com/shardfeed/shardfeed/internal/files/disk"
	"github.com/shardfeed/shardfeed/sampler"
)

// samplesLog records the samples that a rank trains on. Each line holds the epoch, the step, and that step's sample
// indices.
type samplesLog struct {
	dir  string // output directory; "" disables logging
	rank int
	file *os.File // opened at the first step, after rank 0 has truncated all logs
	line []byte
}

// samplesLogPattern matches the file names of the per-rank sample logs.
var samplesLogPattern = lazy.Regexp(`^rank-\d+\.txt$`)

// truncateSamplesLogs locks dir and removes the steps at or after cursor from the sample logs in it, because the run
// will log those steps again. It processes every log, since an earlier run may have had more ranks. Rank 0 must call
// it before any rank writes.
func truncateSamplesLogs(dir string, cursor sampler.Cursor) error {
	if err := atomicdir.MkdirAll(dir); err != nil {
		return fmt.Errorf("--samples-log: %w", err)
	}
	if err := atomicdir.Lock(dir); err != nil && !errors.Is(err, errors.ErrUnsupported) {
		return fmt.Errorf("--samples-log: %w", err)
	}
	entries, err := os.ReadDir(dir)
	if err != nil {
		return fmt.Errorf("--samples-log: %w", err)
	}
	for _, e := range entries {
		if !samplesLogPattern().MatchString(e.Name()) {
			continue
		}
		name := filepath.Join(dir, e.Name())
		text, err := os.ReadFile(name)
		if err != nil {
			return fmt.Errorf("--samples-log: %w", err)
		}
		kept, err := linesBefore(text, cursor)
		if err != nil {
			return fmt.Errorf("--samples-log: %s: %w", name, err)
		}
		if len(kept) == len(text) {
			continue
		}
		if err := atomicdir.WriteFile(name, kept, atomicdir.FileOptions{}); err != nil {
			return fmt.Errorf("--samples-log: %w", err)
		}
	}
	return nil
}

// linesBefore returns the lines of a sample log that record steps before cursor. It drops an incomplete last line,
// which a killed run may have left behind.
func linesBefore(text []byte, cursor sampler.Cursor) (kept []byte, err error) {
	n := 0
	for line := range bytes.Lines(text) {
		n++
		if !bytes.HasSuffix(line, []byte("\n")) {
			break
		}
		var epoch, step int
		if _, err := fmt.Sscan(string(line), &epoch, &step); err != nil {
			return nil, fmt.Errorf("cannot append to the existing log: line %d does not start with an epoch and a step number; "+
				"pass a different directory to --samples-log", n)
		}
		if epoch < cursor.Epoch || epoch == cursor.Epoch && step < cursor.Step {
			kept = append(kept, line...)
		}
	}
	return kept, nil
}

// write appends the line for step s to the log. It uses a single write call, so that killing the process does not
// leave a partial line.
func (l *samplesLog) write(s batch.Step) error {
	if l.dir == "" {
		return nil
	}
	if err := l.open(); err != nil {
		return err
	}
	l.line = strconv.AppendInt(l.line[:0], int64(s.Epoch), 10)
	l.line = append(l.line, ' ')
	l.line = strconv.AppendInt(l.line, int64(s.Index), 10)
	for _, sample := range s.Samples[:s.Rows()] {
		l.line = append(l.line, ' ')
		l.line = strconv.AppendInt(l.line, int64(sample), 10)
	}
	if _, err := l.file.Write(append(l.line, '\n')); err != nil {
		return fmt.Errorf("--samples-log: %w", err)
	}
	return nil
}

func (l *samplesLog) open() (err error) {
	if l.file != nil {
		return nil
	}
	l.file, err = os.OpenFile(filepath.Join(l.dir, fmt.Sprintf("rank-%d.txt", l.rank)), os.O_CREATE|os.O_WRONLY|os.O_APPEND, 0o666)
	if err == nil {
		err = atomicdir.SyncDir(l.dir)
	}
	if err != nil {
		return fmt.Errorf("--samples-log: %w", err)
	}
	return nil
}

// sync writes the logged steps to disk. A resumed run does not repeat the steps before its checkpoint, so their lines
// must survive a power cut.
func (l *samplesLog) sync() error {
	if l.file == nil {
		return nil
	}
	if err := disk.Sync(l.file); err != nil {
		return fmt.Errorf("--samples-log: %w", err)
	}
	return nil
}

// Close syncs and closes the log file. If no steps were logged, it creates the file first.
func (l *samplesLog) Close() error {
	if l.dir == "" {
		return nil
	}
	if err := l.open(); err != nil {
		return err
	}
	return errors.Join(l.sync(), l.file.Close())
}
