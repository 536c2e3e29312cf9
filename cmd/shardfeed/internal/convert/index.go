package convert

import (
	"encoding/json"
	"os"

	"github.com/spf13/cobra"

	"github.com/shardfeed/shardfeed/cmd/shardfeed/internal/cli"
	"github.com/shardfeed/shardfeed/cmd/shardfeed/internal/input"
	"github.com/shardfeed/shardfeed/internal/storage"
)

// indexOptions holds the flags of the index command.
type indexOptions struct {
	storage.IndexOptions
	input     *input.Flags
	out, part string
	json      bool
}

func newIndexCommand() *cobra.Command {
	var o indexOptions
	cmd := &cobra.Command{
		Use:   "index DATA… --out FILE",
		Short: "Index a dataset so that training starts immediately",
		Long: `Write an index with the names, sizes, versions, columns and row counts of a
dataset's files. When you open FILE instead of DATA, no data file is accessed
until its rows are needed, except for local token files, which are read in
place. FILE may be an s3://, gs:// or az:// URL in the same bucket as the data.

The index stores the flags that affect the rows, such as --split and --tokens.
If the command is killed, run it again. It skips the files already indexed.

To divide the work among n processes, for example in a Slurm job array, pass
--part i/n with i from 0 to n-1. The last process to finish writes FILE. Unless
FILE is a URL, all processes must have access to its directory.`,
		Example: `  shardfeed index s3://bucket/train/ --out s3://bucket/train.index
  shardfeed index data --out data/train.index --part $SLURM_ARRAY_TASK_ID/100`,
		RunE: func(cmd *cobra.Command, args []string) error { return o.run(cmd, args) },
	}
	f := cmd.Flags()
	cli.TargetVar(f, &o.out, "out", "`FILE` or URL to write, such as train.index")
	f.StringVar(&o.part, "part", "0/1", "index only part i of n of the files, such as 3/100")
	f.StringSliceVar(&o.Lengths, "lengths", nil, "store the lengths of the lists in `COLUMN`, "+
		"so that packing does not have to download all rows")
	f.BoolVar(&o.json, "json", false, "print a JSON object that reports whether the index is complete")
	o.input = input.New(cmd)
	o.input.Define(f)
	cmd.MarkFlagRequired("out")
	return cli.Interruptible(cmd)
}

func (o *indexOptions) run(cmd *cobra.Command, sources []string) (err error) {
	o.Part, o.Parts, err = parsePart(o.part)
	if err != nil || o.Part < 0 || o.Part >= o.Parts {
		return cli.Usage(invalidPartError(o.part))
	}
	if len(sources) == 0 {
		return cli.Usagef("missing argument: specify the dataset to index")
	}
	path, err := joinPaths(sources)
	if err != nil {
		return err
	}
	o.Options = o.input.Options
	o.Context = cmd.Context()
	done := cli.ShowProgress(cmd, &o.Options)
	complete, err := storage.WriteIndex(path, o.out, o.IndexOptions)
	done()
	switch {
	case err != nil:
		return err
	case o.json:
		return json.NewEncoder(os.Stdout).Encode(map[string]any{"index": o.out, "complete": complete})
	case complete:
		cli.Logf("index %s is complete", o.out)
	default:
		cli.Logf("part %s is done; the last part to finish will write the index %s", o.part, o.out)
	}
	return nil
}
