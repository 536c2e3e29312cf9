package discover

import (
	"bytes"
	"compress/flate"
	"encoding/json"
	"fmt"
	"slices"
	"strings"

	"github.com/shardfeed/shardfeed/internal/base/fault"
	"github.com/shardfeed/shardfeed/internal/storage/source"
)

// streamFile records one of a stream's files in a snapshot. A stream assigns files to lanes by name and size, so a
// file that goes missing must stay in the list, or the remaining files would be reassigned.
type streamFile struct {
	Name  string // the path returned by snapshotRecorder.relativeName
	Below string `json:",omitempty"` // the path relative to the file's Root; "" if Root is the file itself
	Size  int64
}

// encodeStreamFiles returns the names and sizes of d.Files as compressed JSON. It returns nil if d is an index, if
// the files cannot be read independently, or if each file is a single sample.
func (r *snapshotRecorder) encodeStreamFiles(d *Found) []byte {
	isReadAsGroup := d.Format != nil && (d.Format.Folder || d.Format.HasManifest)
	if d.Index != nil || isReadAsGroup {
		return nil
	}
	kept := make([]streamFile, len(d.Files))
	for i, f := range d.Files {
		kept[i] = streamFile{Name: r.relativeName(&f), Size: f.Size}
		if f.Root != f.Name {
			kept[i].Below = f.Below()
		}
	}
	var data bytes.Buffer
	w, _ := flate.NewWriter(&data, flate.BestSpeed) // the level is valid
	_ = json.NewEncoder(w).Encode(kept)             // writing to a bytes.Buffer cannot fail
	_ = w.Close()
	return data.Bytes()
}

// addPlaceholders inserts a placeholder into d for each stream file that is in the previous snapshot but no longer
// exists. It returns an error if more than skipBad files are missing. Other changes are detected by recordResult.
func (r *snapshotRecorder) addPlaceholders(d *Found, skipBad int) error {
	if len(r.previous.streamFiles) == 0 || len(d.Files) == 0 {
		return nil
	}
	var kept []streamFile
	if json.NewDecoder(flate.NewReader(bytes.NewReader(r.previous.streamFiles))).Decode(&kept) != nil {
		return corruptSnapshotError()
	}
	var files, lost []source.File
	rest := d.Files
	for _, k := range kept {
		if len(rest) > 0 && r.relativeName(&rest[0]) == k.Name {
			files = append(files, rest[0])
			rest = rest[1:]
			continue
		}
		f := r.newPlaceholder(k, d.Files[0])
		files = append(files, f)
		lost = append(lost, f)
	}
	if len(rest) > 0 || len(lost) == 0 {
		return nil
	}
	if len(lost) > skipBad {
		const text = "shards: file %s is missing, but existed when the Stream was created; " +
			"restore it, or set Options.SkipBad to %d or more to skip missing files"
		return fault.MarkUnreadable(fmt.Errorf(text, lost[0].Name, len(lost)))
	}
	d.Files = files
	for _, f := range lost {
		if d.Shards != nil {
			d.Shards = slices.Insert(d.Shards, insertionIndex(f.Name, len(d.Shards), func(i int) string { return d.Shards[i] }), f.Name)
		}
	}
	return nil
}

// newPlaceholder returns a placeholder for the missing file k. Its location is derived from existing, which is any
// file of the dataset that is still present.
func (r *snapshotRecorder) newPlaceholder(k streamFile, existing source.File) source.File {
	f := source.NewPlaceholder(existing, "", k.Size)
	f.Name = strings.TrimSuffix(existing.Name, r.relativeName(&existing)) + k.Name
	f.Root = f.Name
	if k.Below != "" {
		f.Root = strings.TrimSuffix(strings.TrimSuffix(f.Name, k.Below), "/")
	}
	return f
}
