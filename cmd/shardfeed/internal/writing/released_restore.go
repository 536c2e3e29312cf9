package writing

import (
	"context"
	"os"
	"path/filepath"

	"github.com/shardfeed/shardfeed/shards/output"
)

// restoreReleased is the rest of part.restore in a folder, for the released version.
func (p *part) restoreReleased(ctx context.Context, recorded output.Part) error {
	if p.oneTable {
		p.state, p.work.tables = p.newState(), 0
		return p.work.Truncate(0)
	}
	for _, text := range recorded.Segments {
		var t totals
		if err := decode(recorded.Name, text, &t); err != nil {
			return err
		}
		if err := p.all.add(t); err != nil {
			return err
		}
	}
	return p.replayLogs(ctx)
}

// replayLogs writes the unfinished tables of a folder again. It removes what comes after a damaged batch.
func (p *part) replayLogs(ctx context.Context) error {
	for {
		dir := p.work.Dir(p.state.Tables)
		if _, err := os.Lstat(filepath.Join(dir, logName)); os.IsNotExist(err) {
			return p.work.Truncate(p.state.Tables)
		}
		if err := p.reopen(ctx, dir); err != nil {
			return err
		}
		if !p.full(p.open.Rows, p.open.Bytes) {
			return p.work.Truncate(p.state.Tables + 1)
		}
		if err := p.finish(p.nextTable(), nil); err != nil {
			return err
		}
	}
}

// reopen writes the batches of the log in dir to the open table.
func (p *part) reopen(ctx context.Context, dir string) error {
	for _, left := range []string{output.RecordName, tableName, oldName} { // by a killed run
		if err := os.RemoveAll(filepath.Join(dir, left)); err != nil {
			return err
		}
	}
	name := filepath.Join(dir, logName)
	end, err := replay(name, func(b rowBatch) error {
		if err := p.all.add(b.totals()); err != nil {
			return err
		}
		return p.put(ctx, b)
	})
	if err != nil {
		return err
	}
	return os.Truncate(name, end)
}
