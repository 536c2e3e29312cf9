package tablelog

import (
	"context"
	"errors"
	"path"
	"regexp"
	"slices"

	"github.com/shardfeed/shardfeed/internal/base/lazy"
	"github.com/shardfeed/shardfeed/internal/storage/note"
	"github.com/shardfeed/shardfeed/internal/storage/source"
)

// tableFormat describes a system that leaves outdated data files in a directory, and records in a log which files
// count. Paths are relative to the table's root.
type tableFormat struct {
	name   string // what the directory is, such as "Delta table"
	advice string // how to get the right rows

	// logDir is the directory that contains the log. If it is empty, each directory has its own, which check must find.
	logDir string
	// isListedWithData indicates that source.ListAll returns logDir in every directory that a pattern enters.
	isListedWithData bool
	// isLog reports whether the files in a directory named logDir are a log. If it is nil, any files are.
	isLog func(files []source.File) bool
	// otherFiles, if not nil, matches the paths of further files that contain no rows.
	otherFiles func() *regexp.Regexp

	// dataDir and dataName match the directory and the name of a data file. They decide where to look for a log that
	// is not part of the listing.
	dataDir, dataName func() *regexp.Regexp
	adoptsFiles       bool // whether existing files can be added to a table, and then keep their names
	onlyParquet       bool // whether the data files must be Parquet files

	// filter, if not nil, reads the log. It returns the names of the table's data files that do not count, and sets
	// Table.missing.
	filter func(context.Context, *Table) (outdated []string, err error)
	// check, if not nil, returns an error unless the selected files contain only live rows, with the current columns.
	check func(ctx context.Context, notes note.Sink, t *Table, selected []source.File) error
	// priority orders the logs of one directory, lowest first. Converting a table leaves its former log behind.
	priority int
}

const (
	partitionsPattern = `([^/=]*=[^/]*/)*` // any number of directories such as day=1/
	uuidPattern       = `[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}`
)

var (
	uuidName       = lazy.Regexp(uuidPattern)
	partitionDirs  = lazy.Regexp(`^` + partitionsPattern + `$`)
	paimonSnapshot = lazy.Regexp(`^(snapshot-\d+|LATEST|EARLIEST)$`)
)

// tableFormats returns the known table formats. It is a function because a package-level variable would link their log
// readers into every program.
func tableFormats() []*tableFormat {
	return []*tableFormat{
		{
			name:        "Delta table",
			advice:      "export the table to Parquet with deltalake",
			logDir:      "_delta_log/",
			otherFiles:  lazy.Regexp(`^_change_data/|(^|/)deletion_vector_` + uuidPattern + `\.bin$`),
			dataDir:     lazy.Regexp(`^(` + partitionsPattern + `|\w\w/)$`), // some tables use random prefixes
			dataName:    uuidName,
			adoptsFiles: true,
			onlyParquet: true,
			filter:      filterDelta,
			check:       checkDelta,

			isListedWithData: true,
		},
		{
			name:        "Hudi table",
			advice:      "export the table to Parquet with Spark",
			logDir:      ".hoodie/",
			dataDir:     lazy.Regexp(`^([^/]+/){0,8}$`), // partitions have plain names by default
			dataName:    lazy.Regexp(`_\d+(-\d+)+_\d+\.parquet$`),
			onlyParquet: true,
			check:       checkHudi,
			priority:    1,

			isListedWithData: true,
		},
		{
			name:        "Iceberg table",
			advice:      "export the table to Parquet with pyiceberg",
			logDir:      "metadata/",
			isLog:       isIcebergLog,
			dataDir:     lazy.Regexp(`^data/([01]+/)*` + partitionsPattern + `$`), // the bits of a hash may come first
			dataName:    uuidName,
			adoptsFiles: true,
			onlyParquet: true,
			check:       checkIceberg,
			priority:    1,
		},
		{
			name:   "Paimon table",
			advice: "export the table to Parquet with pypaimon",
			logDir: "snapshot/",
			isLog: func(files []source.File) bool {
				return !slices.ContainsFunc(files, func(f source.File) bool { return !paimonSnapshot().MatchString(path.Base(f.Name)) })
			},
			otherFiles:  lazy.Regexp(`^(schema/schema|manifest/(index-)?manifest|index/index)-[^/]*$`),
			dataDir:     lazy.Regexp(`^` + partitionsPattern + `bucket-\w+/$`),
			dataName:    uuidName,
			onlyParquet: true,
			priority:    1,
			check: func(context.Context, note.Sink, *Table, []source.File) error {
				return errors.New("its files may contain deleted or overwritten rows, and reading its manifests is not supported")
			},
		},
		{
			name:     "Spark Structured Streaming output",
			advice:   "copy the rows with Spark",
			logDir:   "_spark_metadata/",
			dataDir:  partitionDirs,
			dataName: lazy.Regexp(`^part-\d+-` + uuidPattern),
			filter:   filterSparkSink,
			priority: 2,
		},
		{
			name:     "Databricks output",
			advice:   "copy the rows with Databricks",
			dataName: databricksData,
			filter:   filterDatabricks,
		},
	}
}
