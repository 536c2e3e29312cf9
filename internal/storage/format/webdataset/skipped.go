package webdataset

import (
	"archive/tar"
	"cmp"
	"fmt"
	"path"
	"strings"

	"github.com/shardfeed/shardfeed/internal/files/clutter"
	"github.com/shardfeed/shardfeed/internal/storage/format"
	"github.com/shardfeed/shardfeed/internal/storage/note"
)

// skippedMembers records the members of an archive that are not read, although they may be data.
type skippedMembers struct {
	brokenLinks, placeholders []string
	firstOther                string // the first of the remaining members, which usually have no extension
	numOthers                 int
}

// add records m, which belongs to no sample, or is a link without a target.
func (s *skippedMembers) add(m tarMember) {
	switch kind := clutter.Find(m.name).Kind; {
	case m.kind == tar.TypeDir:
	case m.key != "":
		s.brokenLinks = append(s.brokenLinks, m.name+" -> "+m.target)
	case kind == clutter.Placeholder:
		s.placeholders = append(s.placeholders, m.name)
	case kind == "" && !strings.HasPrefix(path.Base(m.name), ".") && !format.IsAuxiliary(m.name):
		s.firstOther, s.numOthers = cmp.Or(s.firstOther, m.name), s.numOthers+1
	}
}

// doubt returns a doubt if some members stand for files that the archive lacks, and otherwise nil.
func (s *skippedMembers) doubt() *note.Doubt {
	switch {
	case s.brokenLinks != nil:
		return &note.Doubt{
			Cause:  "samples are missing or incomplete, because links refer to files outside the archive",
			Files:  s.brokenLinks,
			Advice: "recreate the archive with tar --dereference",
		}
	case s.placeholders != nil:
		return &note.Doubt{
			Cause:  "samples are missing or incomplete, because the archive contains " + string(clutter.Placeholder),
			Files:  s.placeholders,
			Advice: "download the files that the placeholders stand for, and recreate the archive",
		}
	}
	return nil
}

// warn warns about the other skipped members of the named archive.
func (s *skippedMembers) warn(notes note.Sink, archive string) {
	if s.numOthers > 0 {
		notes.Warnf("%s: skipping files without an extension (%s); if they are samples, add extensions to their names",
			archive, format.SummarizeNames(fmt.Sprintf("%q", s.firstOther), s.numOthers))
	}
}

// documentation records the members such as README.txt that have been omitted, because no earlier member had their key.
type documentation struct {
	keys    map[string]bool
	unnoted []tarMember // those since the last sample file, which may yet turn out to be captions
}

// add must be called with each member. It reports whether m belongs to a sample whose caption has been omitted.
func (d *documentation) add(notes note.Sink, m tarMember) (lacksCaption bool) {
	switch {
	case d.keys[m.key]:
		return true
	case m.key != "":
		d.noteOmitted(notes)
	case m.captionKey != "":
		if d.keys == nil {
			d.keys = map[string]bool{}
		}
		d.keys[m.captionKey], d.unnoted = true, append(d.unnoted, m)
	}
	return false
}

// noteOmitted records the correction for the members in d.unnoted.
func (d *documentation) noteOmitted(notes note.Sink) {
	for _, m := range d.unnoted {
		m.noteClutter(notes)
	}
	d.unnoted = nil
}
