package writing

import (
	"context"
	"os"
	"path/filepath"

	"github.com/shardfeed/shardfeed/shards/output"
)

// restoreLegacy restores the progress of a legacy-format write to a local directory, from its committed shards and
// recovery logs. A single-table write cannot be resumed, so it is reset instead.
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

// replayLogs rebuilds the uncommitted shards from their recovery logs. Everything after the first corrupt log record
// is discarded.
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

// rebuildTable recreates the unfinished table in dir by replaying its recovery log, and truncates the log after the
// last valid record.
func (p *part) reopen(ctx context.Context, dir string) error {
	for _, left := range []string{output.RecordName, tableName, oldName} { // may be left over from a killed run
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
