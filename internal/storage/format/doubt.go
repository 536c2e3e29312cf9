package format

import (
	"errors"
	"fmt"
	"strings"

	"github.com/shardfeed/shardfeed/internal/base/fault"
	"github.com/shardfeed/shardfeed/internal/storage/note"
)

// A Choice records how definitely the user has selected a dataset's files. The zero value settles no doubt.
type Choice struct {
	EveryFile  bool // Options.Split is "*", or the files come from an index
	AllSplits  bool // Options.Split is "all"
	NamedFiles bool // the path lists every file by name
	// TrustsIndex indicates that the files come from an unchecked index (see index.Outdated). A reader must return the rows
	// that the index has counted, even where it would otherwise correct them.
	TrustsIndex bool
	// HasLog indicates that the files belong to a table with a log, whose deleted rows Options.Split "*" would read.
	HasLog bool
	// HasArchives indicates that the files are archives. Options.Split "*" would also read any held-out data inside them.
	HasArchives bool
	// ExactPath returns a path that selects the same files with Options.Split "*". It is nil if the dataset's own
	// path does, which is not the case if that path also contains other splits.
	ExactPath func() string
}

// ErrDoubt is wrapped by the errors of [Choice.Check]. Options.SkipBad never skips such an error.
var ErrDoubt = errors.New("the selected files may not be the intended dataset")

// Check returns the error for d, or nil if the user has said that exactly these files are meant.
func (c Choice) Check(d note.Doubt) error {
	if c.EveryFile || c.NamedFiles && !d.InArchive || c.AllSplits && d.MayBeHeldOut {
		return nil
	}
	cause := d.Cause
	if len(d.Files) > 0 {
		const maxNamed = 3
		named := d.Files[:min(len(d.Files), maxNamed)]
		cause += " (" + SummarizeNames(strings.Join(named, ", "), 1+len(d.Files)-len(named)) + ")"
	}
	return fault.Option("Options.Split", Mark(errors.New(cause+"; "+d.Advice+c.adviseExactFiles(d)), ErrDoubt))
}

// adviseExactFiles returns the last clause of the error for d, which says how to read exactly the selected files.
func (c Choice) adviseExactFiles(d note.Doubt) string {
	condition := "; to read exactly these files anyway, "
	if d.MayBeHeldOut {
		condition = "; if these are not held-out data, "
	} else if d.AreOmitted {
		condition = "; to read only the other files, "
	}
	if c.HasLog && d.MayBeHeldOut {
		return condition + `set Options.Split to "all"`
	} else if c.HasLog {
		return condition + "list them in braces"
	}
	way := `set Options.Split to "*"`
	if c.ExactPath != nil {
		way = fmt.Sprintf(`open '%s' instead, and %s`, c.ExactPath(), way)
	}
	if d.Effect != "" {
		way += ", which " + d.Effect
	}
	if c.HasArchives && !d.MayBeHeldOut {
		way += ", provided that the archives contain no held-out data"
	}
	if !d.InArchive {
		way += ", or list the files in braces"
	}
	return condition + way
}

// CacheKey returns the part of a cache key that depends on c. A reader raises the doubts about an archive's members, so
// rows that were decoded with such a doubt settled must not be reused without that.
func (c Choice) CacheKey(f *Format) string {
	if c.TrustsIndex && (f.Archive || f.ZippedFolder || f.Folder) {
		return "old index"
	}
	if hasMembers := f.Archive || f.ZippedFolder; !hasMembers {
		return ""
	}
	return fmt.Sprint(c.EveryFile, c.AllSplits)
}
