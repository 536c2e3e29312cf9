package discover

import (
	"bytes"
	"compress/flate"
	"encoding/json"
	"fmt"
	"slices"
	"strings"

	"github.com/shardfeed/shardfeed/internal/base/fault"
	"github.com/shardfeed/shardfeed/shards/internal/source"
)

// keptFile is a file in the snapshot of a stream. A stream deals its files by their names and sizes,
// so a lost one must stay among them: otherwise all others would go to other lanes.
type keptFile struct {
	Name  string // see recorder.relative
	Below string `json:",omitempty"` // see source.File.Below; "" if the file is its own root
	Size  int64
}

// keep returns the names and sizes of the files that a stream reads, compressed. It returns nil if
// they can't be read without each other, or are the single rows of a folder.
func (r *snapshotRecorder) keep(d *Found) []byte {
	if d.Index != nil || d.Format != nil && (d.Format.Folder || d.Format.Listed) {
		return nil
	}
	kept := make([]keptFile, len(d.Files))
	for i, f := range d.Files {
		kept[i] = keptFile{Name: r.relative(&f), Size: f.Size}
		if f.Root != f.Name {
			kept[i].Below = f.Below()
		}
	}
	var data bytes.Buffer
	w, _ := flate.NewWriter(&data, flate.BestSpeed) // the level is valid
	_ = json.NewEncoder(w).Encode(kept)             // a Buffer doesn't fail
	_ = w.Close()
	return data.Bytes()
}

// restore adds stand-ins for the files that a stream had in the earlier snapshot, and that are gone.
// It fails if they are more than skipBad. It leaves other differences to snapshotRecorder.found.
func (r *snapshotRecorder) restore(d *Found, skipBad int) error {
	if len(r.earlier.kept) == 0 || len(d.Files) == 0 {
		return nil
	}
	var kept []keptFile
	if json.NewDecoder(flate.NewReader(bytes.NewReader(r.earlier.kept))).Decode(&kept) != nil {
		return damagedSnapshot()
	}
	var files, lost []source.File
	rest := d.Files
	for _, k := range kept {
		if len(rest) > 0 && r.relative(&rest[0]) == k.Name {
			files = append(files, rest[0])
			rest = rest[1:]
			continue
		}
		f := r.standIn(k, d.Files[0])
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
			d.Shards = slices.Insert(d.Shards, positionOf(f.Name, len(d.Shards), func(i int) string { return d.Shards[i] }), f.Name)
		}
	}
	return nil
}

// standIn returns the stand-in for a lost file. other is a file that is left.
func (r *snapshotRecorder) standIn(k keptFile, other source.File) source.File {
	f := source.Absent(other, "", k.Size)
	f.Name = strings.TrimSuffix(other.Name, r.relative(&other)) + k.Name
	f.Root = f.Name
	if k.Below != "" {
		f.Root = strings.TrimSuffix(strings.TrimSuffix(f.Name, k.Below), "/")
	}
	return f
}
