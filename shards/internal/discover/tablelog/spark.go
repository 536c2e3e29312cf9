package tablelog

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"net/url"
	"path"
	"slices"
	"strconv"
	"strings"

	"github.com/shardfeed/shardfeed/internal/base/lazy"
	"github.com/shardfeed/shardfeed/shards/internal/discover/filelist"
	"github.com/shardfeed/shardfeed/shards/internal/format"
	"github.com/shardfeed/shardfeed/shards/internal/source"
)

// sinkBatch matches the log file of one micro-batch. A compact file also contains all earlier batches.
var sinkBatch = lazy.Regexp(`^(\d+)(\.compact)?$`)

// checkSparkSink verifies that the log of Spark's streaming file sink lists each of t's data files, and no others.
// The log has absolute paths, which are wrong after a copy, so only the names are compared. They contain a UUID.
func checkSparkSink(ctx context.Context, t *Table) error {
	batches, firstBatch := map[int]source.File{}, 0
	for _, f := range t.log {
		if m := sinkBatch().FindStringSubmatch(path.Base(f.Name)); m != nil {
			number, _ := strconv.Atoi(m[1]) // the largest int after an overflow
			batches[number] = f
			if isCompact := m[2] != ""; isCompact {
				firstBatch = max(firstBatch, number)
			}
		}
	}
	committed := map[string]bool{}
	for _, number := range slices.Sorted(maps.Keys(batches)) {
		if number < firstBatch {
			continue
		}
		if err := readSinkBatch(ctx, batches[number], committed); err != nil {
			return fmt.Errorf("%s: %w", batches[number].Name, err)
		}
	}
	var uncommitted []string
	missing := maps.Clone(committed)
	for _, f := range t.data {
		name := path.Base(f.Name)
		delete(missing, name)
		if !committed[name] && f.Size > 0 {
			uncommitted = append(uncommitted, f.Name[len(t.dir):])
		}
	}
	if len(uncommitted) > 0 {
		return fmt.Errorf("%s does not list %s, so the rows are uncommitted and may be duplicates", t.kind.logDir, listNames(uncommitted))
	}
	if t.hasAllFiles && len(missing) > 0 {
		format.Warn(ctx, fmt.Sprintf("%s: %s lists files that are missing (%s); copy the directory again",
			t.path(), t.kind.logDir, listNames(slices.Sorted(maps.Keys(missing)))))
	}
	return nil
}

// readSinkBatch applies the log file f to committed, the set of file names. The file has a version line, and then one
// JSON object for each data file.
func readSinkBatch(ctx context.Context, f source.File, committed map[string]bool) error {
	text, err := filelist.ReadSmall(ctx, f)
	if err != nil {
		return err
	}
	_, entries, _ := bytes.Cut(text, []byte("\n"))
	for in := json.NewDecoder(bytes.NewReader(entries)); in.More(); {
		var entry struct{ Path, Action string }
		if err := in.Decode(&entry); err != nil {
			return err
		}
		name := path.Base(entry.Path)
		if unescaped, err := url.PathUnescape(name); err == nil {
			name = unescaped
		}
		if entry.Action == "delete" {
			delete(committed, name)
		} else {
			committed[name] = true
		}
	}
	return nil
}

// listNames formats the first few names for a message.
func listNames(names []string) string {
	const maxListed = 5
	if len(names) <= maxListed {
		return strings.Join(names, ", ")
	}
	return format.SummarizeNames(strings.Join(names[:maxListed], ", "), len(names)-maxListed+1)
}
