package tablelog

import (
	"context"
	"fmt"
	"path"
	"slices"
	"strings"

	"github.com/shardfeed/shardfeed/shards/internal/discover/filelist"
	"github.com/shardfeed/shardfeed/shards/internal/format"
	"github.com/shardfeed/shardfeed/shards/internal/source"
)

// A Selection describes the files of a dataset.
type Selection struct {
	Base   string        // the common parent directory of all files; empty or ending in a slash
	IsDir  bool          // whether the dataset's path is a single directory
	Listed []source.File // all visible files at the path, sorted by name
	Read   []source.File // the files that are read, sorted by name
	Format *format.Format
}

// A Failure explains why a table's log does not confirm that all selected rows are live.
type Failure struct {
	Cause error
	// IsUnreadable indicates that the log could not be listed. The remaining fields are then unset.
	IsUnreadable bool

	Summary string // names the table, and says that the rows may be wrong
	Advice  string // how to get the right rows
	Refuses bool   // whether the failure is an error instead of a warning
}

// Check compares the selected files that belong to t with its log. It returns nil if all their rows are live.
func (t *Table) Check(ctx context.Context, s Selection) *Failure {
	t.data = filelist.WithPrefix(resolveNames(t.workDir, s.Read), t.dir)
	if t.data == nil || t.kind.onlyParquet && !s.Format.TableLogs {
		return nil
	}
	if t.logErr != nil {
		return &Failure{Cause: t.logErr, IsUnreadable: true}
	}
	listed, readAs := filelist.WithPrefix(s.Listed, t.dir), "files"
	if t.kind.onlyParquet {
		listed, readAs = parquetFiles(listed), "Parquet files"
	}
	t.hasAllFiles = t.isListed && s.IsDir && strings.HasPrefix(t.dir, s.Base) && len(t.data) == len(listed)
	err := t.kind.check(ctx, t)
	if err == nil {
		return nil
	}
	summary := fmt.Sprintf("%s: reading this %s as plain %s may return wrong rows", t.path(), t.kind.name, readAs)
	return &Failure{Cause: err, Summary: summary, Advice: t.kind.advice, Refuses: t.refuses(s)}
}

// refuses reports whether a failed check of t is an error. It is if the path names the table's directory, or a
// directory in it such as day=1. A check can fail although the rows are right, so other paths only get a warning.
func (t *Table) refuses(s Selection) bool {
	if !t.kind.refuses || t.workDir != "" {
		return false
	}
	if t.isListed {
		return t.data[0].Root != t.data[0].Name
	}
	below := strings.TrimPrefix(strings.TrimPrefix(s.Base, t.dir), t.kind.partitionsDir)
	return s.IsDir && partitionDirs().MatchString(below)
}

func parquetFiles(files []source.File) []source.File {
	return slices.DeleteFunc(slices.Clone(files), func(f source.File) bool { return path.Ext(f.Name) != ".parquet" })
}
