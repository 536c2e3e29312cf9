package writing

import (
	"context"
	"os"
	"path/filepath"

	"github.com/shardfeed/shardfeed/internal/storage/output"
)

// restoreLegacy restores the progress of a legacy-format write to a local directory, from its committed shards and
// recovery logs. A single-table write cannot be resumed, so it is reset instead.
func (p *part) restoreLegacy(ctx context.Context, recorded output.Part) error {
	if p.isSingleTable {
		p.state, p.committer.numTables = p.newState(), 0
		return p.committer.Truncate(0)
	}
	for _, text := range recorded.Segments {
		var t totals
		if err := unmarshalSaved(recorded.Name, text, &t); err != nil {
			return err
		}
		if err := p.total.add(t); err != nil {
			return err
		}
	}
	return p.replayLogs(ctx)
}

// replayLogs rebuilds the uncommitted shards from their recovery logs. Everything after the first corrupt log record
// is discarded.
func (p *part) replayLogs(ctx context.Context) error {
	for {
		dir := p.committer.Dir(p.state.Tables)
		if _, err := os.Lstat(filepath.Join(dir, logName)); os.IsNotExist(err) { // rebuildTable reports other errors
			return p.committer.Truncate(p.state.Tables)
		}
		if err := p.rebuildTable(ctx, dir); err != nil {
			return err
		}
		if !p.isTableFull(p.legacyTable.Rows, p.legacyTable.Bytes) {
			return p.committer.Truncate(p.state.Tables + 1)
		}
		if err := p.finishLegacyTable(p.rotateLegacyTable(), nil); err != nil {
			return err
		}
	}
}

// rebuildTable recreates the unfinished table in dir by replaying its recovery log, and truncates the log after the
// last valid record.
func (p *part) rebuildTable(ctx context.Context, dir string) error {
	for _, leftover := range []string{output.RecordName, tableName, oldName} { // may be left over from a killed run
		if err := os.RemoveAll(filepath.Join(dir, leftover)); err != nil {
			return err
		}
	}
	name := filepath.Join(dir, logName)
	end, err := replayLog(name, func(b rowBatch) error {
		if err := p.total.add(b.totals()); err != nil {
			return err
		}
		return p.writeBatch(ctx, b)
	})
	if err != nil {
		return err
	}
	return os.Truncate(name, end)
}
