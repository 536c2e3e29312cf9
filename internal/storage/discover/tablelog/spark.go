package tablelog

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"net/url"
	"path"
	"slices"
	"strconv"
	"strings"

	"github.com/shardfeed/shardfeed/internal/base/lazy"
	"github.com/shardfeed/shardfeed/internal/storage/discover/filelist"
	"github.com/shardfeed/shardfeed/internal/storage/source"
)

// sinkBatch matches the log file of one micro-batch. A compact file also contains all earlier batches.
var sinkBatch = lazy.Regexp(`^(\d+)(\.compact)?$`)

// filterSparkSink returns the data files that the log of Spark's streaming file sink does not list. The log has
// absolute paths, which are wrong after a copy, so only the names are compared. They contain a UUID.
func filterSparkSink(ctx context.Context, t *Table) (outdated []string, err error) {
	committed, missingBatch, err := readSinkLog(ctx, t.log)
	if err != nil {
		return nil, err
	}
	isDataExt := map[string]bool{}
	for name := range committed {
		isDataExt[path.Ext(name)] = true
	}
	missing, depth := maps.Clone(committed), 0
	for _, f := range t.data {
		name := path.Base(f.Name)
		if committed[name] != "" {
			delete(missing, name)
			depth = strings.Count(t.relPath(f), "/")
		} else if isDataExt[path.Ext(name)] || strings.HasPrefix(name, "part-") {
			outdated = append(outdated, f.Name)
		}
	}
	if missingBatch >= 0 && len(outdated) > 0 { // that batch may have committed them
		return nil, fmt.Errorf("%s is missing batch %d", t.kind.logDir, missingBatch)
	}
	for _, name := range missing { // all files have the same number of partition directories
		elements := strings.Split(name, "/")
		t.missing = append(t.missing, path.Join(elements[max(0, len(elements)-1-depth):]...))
	}
	return outdated, nil
}

// readSinkLog returns the path of each committed file, by its name. missingBatch is the number of a batch that the log
// lacks, or -1.
func readSinkLog(ctx context.Context, log []source.File) (committed map[string]string, missingBatch int, err error) {
	batches, next := map[int]source.File{}, 0
	for _, f := range log {
		if m := sinkBatch().FindStringSubmatch(path.Base(f.Name)); m != nil {
			number, _ := strconv.Atoi(m[1]) // the largest int after an overflow
			batches[number] = f
			if isCompact := m[2] != ""; isCompact {
				next = max(next, number)
			}
		}
	}
	committed, missingBatch = map[string]string{}, -1
	for _, number := range slices.Sorted(maps.Keys(batches)) {
		if number < next {
			continue
		} else if number > next {
			missingBatch = next
		}
		next = number + 1
		if err := readSinkBatch(ctx, batches[number], committed); err != nil {
			return nil, 0, fmt.Errorf("%s: %w", batches[number].Name, err)
		}
	}
	return committed, missingBatch, nil
}

// readSinkBatch applies the log file f to committed. The file has a version line, and then one JSON object for each
// data file.
func readSinkBatch(ctx context.Context, f source.File, committed map[string]string) error {
	text, err := filelist.ReadSmall(ctx, f)
	if err != nil {
		return err
	}
	version, entries, _ := bytes.Cut(text, []byte("\n"))
	if !bytes.HasPrefix(version, []byte("v")) {
		return errors.New("the file does not begin with a version")
	}
	for in := json.NewDecoder(bytes.NewReader(entries)); in.More(); {
		var entry struct{ Path, Action string }
		if err := in.Decode(&entry); err != nil {
			return err
		}
		if unescaped, err := url.PathUnescape(entry.Path); err == nil {
			entry.Path = unescaped
		}
		if entry.Action == "delete" {
			delete(committed, path.Base(entry.Path))
		} else {
			committed[path.Base(entry.Path)] = entry.Path
		}
	}
	return nil
}
